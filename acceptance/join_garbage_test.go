package acceptance

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/functions/join"
	"muster/runtime/natstest"
	"muster/wire"
)

// madness is what a sled may answer that has lost its mind.
var madness = []string{
	"null", "{}", strings.Repeat("[", 10000), "\xff\xfe\x00",
	`{"baseboard":{"part_number":"913-0000019","serial_number":"other"},"exchange_key":"X"}`,
	`{"status":"committed","config":{},"generation":18446744073709551615}`,
}

// One sled of each rack answers garbage, a kind of it in each rack, and is the first of its rack, which would coordinate:
// to everything, or to everything but the question who it is. It is never taken for anything else than a sled that is
// missing; others are not disturbed. Replaced by a sane one, the join goes through.
func TestJoinFault_SledAnswersGarbage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t)
		replica := f.serve("join")
		type madRack struct {
			name, text, mad, sane string
			others                []string
			acks                  bool // an object that is no error acks a prepare, whatever is in it
		}
		var racks []madRack
		for i, text := range madness {
			for _, kind := range []string{"all", "most"} {
				r := madRack{name: fmt.Sprintf("%s%02d", kind, i), text: text, acks: kind == "most" && text[0] == '{'}
				r.mad, r.sane, r.others = r.name+"a", r.name+"s", []string{r.name + "b", r.name + "c"}
				racks = append(racks, r)
				f.run(r.others...)
				who := f.identity(r.others[0])
				who.Baseboard = board(r.mad)
				self, err := json.Marshal(who)
				if err != nil {
					t.Fatal(err)
				}
				sub, err := f.nc.Subscribe(wire.SledSubject(board(r.mad), "*"), func(m *nats.Msg) {
					answer := []byte(text)
					if kind == "most" && m.Subject == wire.SledSubject(board(r.mad), wire.SledIdentity) {
						answer = self
					}
					_ = m.Respond(answer) // whoever asked may have gone
				})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = sub.Unsubscribe() })
				f.start(r.name, "172.20.15.22", append(r.others, r.mad)...)
			}
		}
		f.run("sane1", "sane2", "sane3")
		f.start("sane", "172.20.15.22", "sane1", "sane2", "sane3")
		if g := f.completes("sane", "sane1", "sane2", "sane3"); g != 1 {
			t.Errorf("a rack beside those: generation %d", g)
		}
		for _, r := range racks {
			f.until(ruleLimit(coordinatorTakeover), r.name, fmt.Sprintf("goes on without the sled that answers %.40q", r.text), func(s join.Status) bool {
				if !slices.Equal(s.Missing, []wire.Baseboard{board(r.mad)}) {
					return false
				}
				if r.acks {
					return s.State == join.Committing || s.State == join.ConfiguringNetwork
				}
				return s.State == join.Preparing && s.Config.Coordinator != board(r.mad)
			})
			if n := len(f.history(r.name)); n > 30 {
				t.Errorf("%d revisions for a sled that answers %.40q", n, r.text)
			}
		}
		for _, r := range racks {
			if !r.acks {
				f.run(r.sane)
				f.start(r.name, "172.20.15.22", append(r.others, r.sane)...)
				f.completes(r.name, append(r.others, r.sane)...)
			}
		}
		if strings.Contains(replica.err.String(), "panic") {
			t.Error("the replica panicked")
		}
	})
}
