package machine

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

var updateStories = flag.Bool("update-stories", false, "rewrite testdata/*.txt with the actual results")

// TestStories runs the scripts ("stories") in testdata/*.txt against a simulated rack. Each line is
// a command, followed by " -> " and its expected output, if it has any. Sleds are named by serial
// number.
//
//	sleds a b c              create these sleds
//	start peers=a,b config=1 send start; omitted arguments keep their accepted value
//	initialize …             send initialize, with the arguments of start
//	complete                 send complete; prints the generation, "waits", or the error code
//	status, operation        print the reply of that op
//	reset [force]            send reset
//	step [2]                 run one step of driver 1 or 2; prints its requests and the new state
//	run                      run steps until nothing changes; prints the states passed
//	look 1, write 1          run the first (send) or second (store) half of a step
//	deliver [a]              deliver the messages in flight, or only those to and from sled a
//	lose                     drop the messages in flight
//	work                     let coordinators send their prepares; step does this implicitly
//	silent a, back a         make a sled stop or resume replying
//	restart a                restart a sled, which drops the acks it collected as coordinator
//	wipe a, foreign a        erase a sled's state; assign a sled to another rack
//	break a start 3          make the sled's next three start requests fail
//	pass 5s                  advance the clock; step advances it by 1 s, and run by PollDelay
//	show                     print each sled's state, epoch and network generation
//	writes                   print the number of record writes since the last writes command
//	members a,b,d            set the members of a joined rack
//	configure 2 5m           put network config 2 on trial for 5 minutes
//	confirm 3                confirm generation 3
//	announce a, old a        process a sled's announcement; make a sled run an older release
//	backup, restore          save the record and its configs; return to them
//	adopt [force]            send adopt
//	observe                  like status, with the state that the sleds report
//	subnets                  print each member's subnet number
func TestStories(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no stories: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { runStory(t, file) })
	}
}

func runStory(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s := &story{simulation: newSimulation(t)}
	var out strings.Builder
	for i, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		command, want, _ := strings.Cut(line, " -> ")
		if words := strings.Fields(command); len(words) > 0 && words[0] != "#" {
			got := s.do(words[0], words[1:])
			if got != want && !*updateStories {
				t.Errorf("%s:%d: %s\n got %s\nwant %s", file, i+1, command, got, want)
			}
			if line = command; got != "" {
				line += " -> " + got
			}
		}
		out.WriteString(line + "\n")
	}
	if s.conflicts > 0 {
		t.Errorf("%s: a sled was shown two configurations for one epoch", file)
	}
	if *updateStories {
		if err := os.WriteFile(file, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// story executes script commands on a simulation.
type story struct {
	*simulation
	saved   backup
	counted int // number of writes at the last writes command
}

func (s *story) do(command string, args []string) string {
	first := ""
	if len(args) > 0 {
		first = args[0]
	}
	switch command {
	case "sleds":
		for _, b := range sledsNamed(strings.Join(args, ",")) {
			s.sleds[b] = newModelSled(b)
		}
	case "start":
		return s.start(ByJoin, args)
	case "initialize":
		return s.start(ByInitialize, args)
	case "complete":
		generation, done, err := s.complete()
		// run the two verification rounds
		if r := s.rec; err == nil && !done && r.State == ConfiguringNetwork && r.Written == r.Accepted {
			s.step(1)
			s.step(1)
			generation, done, err = s.complete()
		}
		switch {
		case err != nil:
			return code(err)
		case !done:
			return "waits"
		}
		return fmt.Sprintf("generation=%d", generation)
	case "status":
		return s.summarize(Describe("r1", s.rec))
	case "operation":
		o := Operation(s.rec)
		return strings.Join(strings.Fields(fmt.Sprintf("%s %s", o.Status, o.Step)), " ")
	case "reset":
		left, err := s.reset(first == "force")
		out := "done"
		if err != nil {
			out = code(err)
		}
		if len(left) > 0 {
			out += " unreachable=" + names(left)
		}
		return out
	case "step":
		s.coordinateAll()
		s.deliverAll()
		out := s.sendAndPrint(numeral(first))
		s.deliverAll()
		s.now = s.now.Add(time.Second)
		return out + s.writeAndPrint(numeral(first))
	case "run":
		return s.run()
	case "look":
		return s.sendAndPrint(numeral(first))
	case "write":
		return strings.TrimPrefix(s.writeAndPrint(numeral(first)), ": ")
	case "deliver":
		s.deliverTo(first)
	case "lose":
		s.inFlight = nil
	case "work":
		s.coordinateAll()
	case "silent", "back":
		s.named(first).silent = command == "silent"
	case "restart":
		s.named(first).restart()
	case "wipe":
		s.named(first).wipe()
		s.recordLoss(sledNamed(first))
	case "foreign":
		s.named(first).rackID = "rack-of-others"
	case "break":
		s.named(first).broken[args[1]] = numeral(args[2])
	case "pass":
		d, err := time.ParseDuration(first)
		if err != nil {
			s.t.Fatalf("pass: %v", err)
		}
		s.now = s.now.Add(d)
	case "show":
		return s.show()
	case "writes":
		n := s.writes - s.counted
		s.counted = s.writes
		return strconv.Itoa(n)
	default:
		return s.doChange(command, args)
	}
	return ""
}

// numeral parses an integer, and returns 1 if s is not one.
func numeral(s string) int {
	if n, err := strconv.Atoi(s); err == nil {
		return n
	}
	return 1
}

func (s *story) named(name string) *modelSled {
	sled := s.sleds[sledNamed(name)]
	if sled == nil {
		s.t.Fatalf("there is no sled %q", name)
	}
	return sled
}

// sledsNamed parses a list such as "a,b,c", in which an element may be a range such as "s01..s33".
func sledsNamed(list string) []wire.Baseboard {
	all := []wire.Baseboard{}
	for name := range strings.SplitSeq(list, ",") {
		if name == "" {
			continue
		}
		from, to, many := strings.Cut(name, "..")
		if !many {
			all = append(all, sledNamed(name))
			continue
		}
		for n := numeral(strings.TrimLeft(from, "s0")); n <= numeral(strings.TrimLeft(to, "s0")); n++ {
			all = append(all, sledNamed(fmt.Sprintf("s%02d", n)))
		}
	}
	return all
}

func code(err error) string {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return string(e.Code)
	}
	return err.Error()
}

func (s *story) start(kind string, args []string) string {
	join := &wire.JoinRequest{TrustQuorumPeers: s.rec.Peers, RackNetworkConfig: s.configs[s.rec.Accepted]}
	for _, a := range args {
		switch name, value, _ := strings.Cut(a, "="); name {
		case "peers":
			join.TrustQuorumPeers = sledsNamed(value)
		case "config":
			join.RackNetworkConfig = configNumber(numeral(value))
		}
	}
	out, changed, err := s.begin(s.stage(kind, join))
	switch {
	case err != nil:
		return code(err)
	case changed:
		return fmt.Sprintf("id=%s gen=%d changed", out.ID, out.Generation)
	}
	return fmt.Sprintf("id=%s gen=%d unchanged", out.ID, out.Generation)
}

// summarize returns a one-line summary of the reply of join.status.
func (s *story) summarize(st Status) string {
	out := []string{string(st.State)}
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if st.Config != nil {
		add("epoch=%d coordinator=%s", st.Config.Epoch, st.Config.Coordinator.SerialNumber)
	}
	if st.Epoch > 0 {
		add("epoch=%d", st.Epoch)
	}
	if st.LastCommittedEpoch != nil {
		add("after=%d", *st.LastCommittedEpoch)
	}
	if st.AckedPrepares != nil {
		add("acked=%s", names(*st.AckedPrepares))
	}
	if st.Acked != nil {
		add("acked=%s", names(*st.Acked))
	}
	if len(st.Missing) > 0 {
		add("missing=%s", names(st.Missing))
	}
	if st.Generation > 0 {
		add("gen=%d/%d", st.Generation, st.WrittenGeneration)
	}
	for _, p := range st.Problems {
		add("problem(%s)=%q", p.Baseboard.SerialNumber, p.Problem)
	}
	for _, a := range st.Sleds {
		if a.StartState.LastError != "" {
			add("last_error(%s)=%q", a.Baseboard.SerialNumber, a.StartState.LastError)
		}
	}
	out = append(out, changeOf(st)...)
	if st.Message != "" {
		add("%q", st.Message)
	}
	return strings.Join(out, " ")
}

// sendAndPrint runs the first half of a driver's step and describes its requests.
func (s *story) sendAndPrint(driver int) string {
	s.sendRequests(driver, s.rec)
	requests := s.rounds[driver].requests
	if len(requests) == 0 {
		return "nothing to do"
	}
	var out []string
	for len(requests) > 0 {
		op, to := requests[0].Op, []wire.Baseboard(nil)
		for ; len(requests) > 0 && requests[0].Op == op; requests = requests[1:] {
			to = append(to, requests[0].To)
		}
		out = append(out, op+" of "+names(to))
	}
	return strings.Join(out, ", ")
}

// writeAndPrint runs the second half of a driver's step and describes the resulting state.
func (s *story) writeAndPrint(driver int) string {
	if len(s.rounds[driver].requests) == 0 {
		delete(s.rounds, driver)
		return ""
	}
	if !s.write(driver) {
		return ": no change"
	}
	out := ": " + string(s.rec.State)
	if s.rec.State == Reconfiguring {
		out += fmt.Sprintf(" epoch=%d coordinator=%s", s.rec.Epoch, s.rec.Coordinator.SerialNumber)
	}
	return out
}

func (s *story) run() string {
	var states []string
	for same, steps := 0, 0; same < 6 && steps < 200; steps++ {
		s.coordinateAll()
		s.deliverAll()
		if len(Plan(s.rec, 0)) == 0 {
			break
		}
		s.sendRequests(1, s.rec)
		s.deliverAll()
		if r := s.rounds[1]; s.write(1) {
			same = 0
		} else {
			var replies []SledReply
			for _, a := range r.replies {
				replies = append(replies, a)
			}
			s.now = s.now.Add(PollDelay(s.rec, replies, same, s.age()))
			same++
		}
		if n := len(states); n == 0 || states[n-1] != string(s.rec.State) {
			states = append(states, string(s.rec.State))
		}
	}
	return strings.Join(states, " ")
}

// deliverTo delivers the messages to and from the named sled, or all messages if name is empty.
func (s *story) deliverTo(name string) {
	for i := 0; i < len(s.inFlight); {
		if l := s.inFlight[i]; name == "" || l.to.SerialNumber == name {
			s.deliver(s.take(i))
			continue
		}
		i++
	}
}

func (s *story) show() string {
	s.tick()
	var out []string
	for _, b := range s.boards() {
		m := s.sleds[b]
		id := m.identity()
		line := b.SerialNumber + "=" + SledState(*id)
		switch {
		case id.CommittedEpoch != nil:
			line += fmt.Sprintf("@%d", *id.CommittedEpoch)
		case id.PreparedEpoch != nil:
			line += fmt.Sprintf("@%d", *id.PreparedEpoch)
		}
		if id.NetworkGeneration > 0 {
			line += fmt.Sprintf("/%d", id.NetworkGeneration)
		}
		out = append(out, line)
	}
	return strings.Join(out, " ")
}
