package machine

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

var update = flag.Bool("update-stories", false, "rewrite testdata/*.txt with the actual results")

// behaviors are the ways in which a simulated hive can act.
var behaviors = []string{
	"good", "off", "silent", // always in sync, out of sync, or without reports
	"breaks",   // out of sync while it has the change
	"dies",     // stops reporting when it gets the change
	"fixed",    // out of sync until it gets the change
	"crashes",  // with the change, out of sync for a moment every five seconds
	"held",     // up, but out of sync until it gets the change
	"decays",   // like held, and dies one second after the change
	"stuck",    // always up, and never with its declared config
	"relapses", // once it is rolled back, it is up only for every fourth second
	"revoked",  // in sync unless it is rolled back
	"flaps",    // restarts every other second, with any version
	"killed",   // stops reporting twelve seconds after the change
}

// simulation is a world in which each hive acts according to its behavior.
type simulation struct {
	*world
	behaviors []string
}

// run simulates duration d, with four reconcile passes per second.
func (s simulation) run(d Millis) {
	for end := s.now + d; s.now < end; {
		s.advanceTime(second / 4)
		for i, h := range s.hosts {
			switch n := s.behaviors[i]; {
			case n == "killed" && h.hasChange() && h.condition == InSync && s.now-h.since >= 12*second:
				if s.hosts[i].diedAt = max(h.diedAt, h.since+12*second); s.now-s.hosts[i].diedAt > 30*second {
					s.setCondition(i, Silent)
				}
			case h.diedAt != 0, n == "silent", n == "dies" && h.changeRev != 0:
				s.setCondition(i, Silent)
			case n == "off", n == "breaks" && h.hasChange(), n == "fixed" && !h.hasChange(), n == "revoked" && h.rollbackRev != 0:
				s.setCondition(i, OutOfSync)
			case n == "crashes" && h.hasChange() && s.now-h.since >= 5*second, n == "flaps" && s.now/second%2 == 0:
				s.setDown(i, max(h.downFor, 1))
			case n == "decays" && h.changeRev != 0 && (h.downFor == forever || h.condition == InSync && s.now-h.since >= second),
				n == "relapses" && h.rollbackRev != 0 && s.now/second%4 != 0:
				s.setCondition(i, OutOfSync)
			case n == "stuck":
				s.hosts[i].stopped = false
				s.setDown(i, 0)
			case (n == "held" || n == "decays") && h.changeRev == 0:
				s.setDown(i, 0)
			default:
				s.setCondition(i, InSync)
			}
		}
		s.reconcile(noFault)
	}
}

// show formats the rollout's status. It starts with one letter for each hive's declaration: "."
// unchanged, "N" changed, "b" rolled back, "H" edited by hand.
func (s simulation) show() string {
	letters := ""
	for _, h := range s.hosts {
		letters += string("HbN."[slices.Index([]bool{h.manualRev != 0, h.rollbackRev != 0, h.changeRev != 0, true}, true)])
	}
	status := s.Status("")
	text := fmt.Sprintf("%s %s step=%d", letters, status.State, status.Step)
	for i, n := range []int{status.Done, status.Off, status.Failed, status.Silent, status.LeftAlone} {
		if n > 0 {
			text += fmt.Sprintf(" %s=%d", []string{"done", "off", "failed", "silent", "left_alone"}[i], n)
		}
	}
	if s.Moving() {
		return text + "; waits for " + status.WaitingFor
	}
	return strings.TrimSuffix(text+"; "+status.Message, "; ")
}

// TestStories runs the scripts in testdata/*.txt. Each line is a command. The text after an arrow
// is the expected state after that command; see [simulation.show].
//
//	start 5 {"max_off":2}  start a rollout over 5 hives; healthy_for defaults to 2s, deadline to 10s
//	inherited h2           an earlier rollout left this hive unhealthy
//	rewritten h2           its declaration is newer than the others
//	repaired h2            its declaration was unreadable in the last pass, and is as before again
//	old-replica            a replica that knows no slots saves the rollout
//	no-since               reports omit the time of the last state change
//	breaks h1 h2           give these hives a behavior
//	run 3s                 let time pass, with four reconcile passes per second
//	down 1m                let time pass, without any pass
//	pause, edit h1, …      see disruptions
func TestStories(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no stories")
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var s simulation
			lines := strings.Split(string(text), "\n")
			for i, line := range lines {
				if line == "" || line[0] == '#' {
					continue
				}
				line, _, _ = strings.Cut(line, " -> ")
				if line = strings.TrimSpace(line); s.play(t, line) {
					lines[i] = fmt.Sprintf("%-9s -> %s", line, s.show())
				}
				if s.violated != "" {
					t.Fatalf("line %d: invariant violated: %s", i+1, s.violated)
				}
			}
			actual := strings.Join(lines, "\n")
			if *update {
				text, err = []byte(actual), os.WriteFile(file, []byte(actual), 0o644)
			}
			if diff := cmp.Diff(string(text), actual); diff != "" || err != nil {
				t.Errorf("-want +got: %v\n%s", err, diff)
			}
		})
	}
}

// play executes one command, and reports whether its line has an expected state.
func (s *simulation) play(t *testing.T, line string) (hasResult bool) {
	switch words := strings.Fields(line); {
	case words[0] == "start":
		body := wire.RolloutStart{All: true, Agents: map[string]*wire.Agent{"web": {State: wire.Up}}, HealthyFor: "2s", Deadline: "10s"}
		n, _ := strconv.Atoi(words[1])
		decodeErr := json.Unmarshal([]byte(words[2]), &body)
		p, err := Parse(body)
		if decodeErr != nil || err != nil {
			t.Fatal(line, decodeErr, err)
		}
		*s = simulation{newWorld(n, p), make([]string, n)}
	case words[0] == "inherited":
		n, _ := strconv.Atoi(words[1][1:])
		s.inherit(n - 1)
	case words[0] == "rewritten":
		n, _ := strconv.Atoi(words[1][1:])
		s.hosts[n-1].revision++
	case words[0] == "repaired":
		n, _ := strconv.Atoi(words[1][1:])
		s.hives[n-1].Left = Unreadable
	case line == "old-replica":
		s.HasSlots = false
		for i := range s.hives {
			s.hives[i].Slot = false
		}
	case line == "no-since":
		s.noSince = true
	case words[0] == "run":
		d := storyDuration(words[1])
		s.run(d)
		return true
	case words[0] == "down":
		d := storyDuration(words[1])
		s.advanceTime(d)
	case slices.Contains(behaviors, words[0]):
		for _, name := range words[1:] {
			n, _ := strconv.Atoi(name[1:])
			s.behaviors[n-1] = words[0]
		}
	default:
		all := disruptions(len(s.hosts))
		all[slices.IndexFunc(all, func(m event) bool { return m.name == line })].do(s.world)
	}
	return false
}

// storyDuration parses a duration of a script.
func storyDuration(text string) Millis {
	d, err := time.ParseDuration(text)
	if err != nil {
		panic(err)
	}
	return Millis(d.Milliseconds())
}
