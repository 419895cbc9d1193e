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

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

var update = flag.Bool("update-stories", false, "write what happens into testdata/*.txt")

// natures are how hives behave: the same throughout, or as follows.
var natures = []string{
	"good", "off", "silent",
	"breaks",  // off with the change
	"dies",    // silent from the change on
	"mended",  // off without the change
	"crashes", // with the change, off for a moment every five seconds
	"killed",  // stops reporting twelve seconds after the change
}

// stage is a world whose hives follow their natures.
type stage struct {
	*world
	natures []string
}

func (s stage) run(d Millis) {
	for end := s.now + d; s.now < end; {
		s.pass(second / 4)
		for i, h := range s.hosts {
			switch n := s.natures[i]; {
			case n == "killed" && h.has() && h.condition == InSync && s.now-h.since >= 12*second:
				if s.hosts[i].died = max(h.died, h.since+12*second); s.now-s.hosts[i].died > 30*second {
					s.set(i, Silent)
				}
			case h.died != 0, n == "silent", n == "dies" && h.forth != 0:
				s.set(i, Silent)
			case n == "off", n == "breaks" && h.has(), n == "mended" && !h.has(), n == "crashes" && h.has() && s.now-h.since >= 5*second:
				s.set(i, Off)
			default:
				s.set(i, InSync)
			}
		}
		s.look(whole)
	}
}

// show has a letter for each declaration: . as before, N new, b back, H by hand.
func (s stage) show() string {
	letters := ""
	for _, h := range s.hosts {
		letters += string("HbN."[slices.Index([]bool{h.hand != 0, h.back != 0, h.forth != 0, true}, true)])
	}
	is := s.Status("")
	text := fmt.Sprintf("%s %s step=%d", letters, is.State, is.Step)
	for i, n := range []int{is.Done, is.Off, is.Failed, is.Silent, is.LeftAlone} {
		if n > 0 {
			text += fmt.Sprintf(" %s=%d", []string{"done", "off", "failed", "silent", "left_alone"}[i], n)
		}
	}
	if s.Moving() {
		return text + "; waits for " + is.WaitingFor
	}
	return strings.TrimSuffix(text+"; "+is.Message, "; ")
}

// Stories are told in testdata/*.txt: a line is what happens, and after the arrow how things are then.
//
//	start 5 {"max_off":2}  a rollout of so many hives begins, with healthy_for 2s and deadline 10s unless it says otherwise
//	inherited h2           an earlier rollout left this hive unhealthy
//	untold                 reports have no since
//	breaks h1 h2           these hives have that nature from now on
//	run 3s                 time passes, and a driver looks four times a second
//	down 1m                time passes, and nobody drives
//	pause, hand h1, …      see mishaps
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
			var s stage
			lines := strings.Split(string(text), "\n")
			for i, line := range lines {
				if line == "" || line[0] == '#' {
					continue
				}
				line, _, _ = strings.Cut(line, " -> ")
				if line = strings.TrimSpace(line); s.play(t, line) {
					lines[i] = fmt.Sprintf("%-9s -> %s", line, s.show())
				}
				if s.broken != "" {
					t.Fatalf("line %d: not true: %s", i+1, s.broken)
				}
			}
			told := strings.Join(lines, "\n")
			if *update {
				text, err = []byte(told), os.WriteFile(file, []byte(told), 0o644)
			}
			if diff := cmp.Diff(string(text), told); diff != "" || err != nil {
				t.Errorf("the story (-), what happens (+): %v\n%s", err, diff)
			}
		})
	}
}

func (s *stage) play(t *testing.T, line string) (shows bool) {
	switch words := strings.Fields(line); {
	case words[0] == "start":
		body := wire.RolloutStart{All: true, Agents: map[string]*wire.Agent{"web": {State: wire.Up}}, HealthyFor: "2s", Deadline: "10s"}
		n, _ := strconv.Atoi(words[1])
		unread := json.Unmarshal([]byte(words[2]), &body)
		p, err := Parse(body)
		if unread != nil || err != nil {
			t.Fatal(line, unread, err)
		}
		*s = stage{newWorld(n, p), make([]string, n)}
	case words[0] == "inherited":
		n, _ := strconv.Atoi(words[1][1:])
		s.inherit(n - 1)
	case line == "untold":
		s.untold = true
	case words[0] == "run":
		d, _ := duration("", words[1])
		s.run(d)
		return true
	case words[0] == "down":
		d, _ := duration("", words[1])
		s.pass(d)
	case slices.Contains(natures, words[0]):
		for _, name := range words[1:] {
			n, _ := strconv.Atoi(name[1:])
			s.natures[n-1] = words[0]
		}
	default:
		all := mishaps(len(s.hosts))
		all[slices.IndexFunc(all, func(m mishap) bool { return m.name == line })].do(s.world)
	}
	return false
}
