package acceptance

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// garbageReplies are invalid replies that a faulty sled might send.
var garbageReplies = []string{
	"null", "{}", strings.Repeat("[", 10000), "\xff\xfe\x00",
	`{"baseboard":{"part_number":"913-0000019","serial_number":"other"},"exchange_key":"X"}`,
	`{"status":"committed","config":{},"generation":18446744073709551615}`,
}

// In each rack, the first sled, which would coordinate, sends one kind of invalid reply: to all
// requests, or to all but the identity request. It is treated as missing, and other sleds are
// unaffected. Once a working sled replaces it, the join completes.
func TestJoinFault_SledAnswersGarbage(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica := f.serve("join")
		type madRack struct {
			name, text, mad, sane string
			others                []string
			acks                  bool // any object that is not an error acks a prepare
		}
		var racks []madRack
		for i, text := range garbageReplies {
			for _, kind := range []string{"all", "most"} {
				r := madRack{name: fmt.Sprintf("%s%02d", kind, i), text: text, acks: kind == "most" && text[0] == '{'}
				r.mad, r.sane, r.others = r.name+"a", r.name+"s", []string{r.name + "b", r.name + "c"}
				racks = append(racks, r)
				f.runSleds(r.others...)
				identity := f.identity(r.others[0])
				identity.Baseboard = baseboard(r.mad)
				self, err := json.Marshal(identity)
				if err != nil {
					t.Fatal(err)
				}
				sub, err := f.nc.Subscribe(wire.SledSubject(baseboard(r.mad), "*"), func(m *nats.Msg) {
					answer := []byte(text)
					if kind == "most" && m.Subject == wire.SledSubject(baseboard(r.mad), wire.SledIdentity) {
						answer = self
					}
					_ = m.Respond(answer) // the caller may have disconnected
				})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = sub.Unsubscribe() })
				f.startJoin(r.name, "172.20.15.22", append(r.others, r.mad)...)
			}
		}
		f.runSleds("sane1", "sane2", "sane3")
		f.startJoin("sane", "172.20.15.22", "sane1", "sane2", "sane3")
		if g := f.completeJoin("sane", "sane1", "sane2", "sane3"); g != 1 {
			t.Errorf("a rack beside those: generation %d", g)
		}
		for _, r := range racks {
			f.waitStatus(promisedLimit(coordinatorTakeover), r.name, fmt.Sprintf("continues without the sled that answers %.40q", r.text), func(s join.Status) bool {
				if !slices.Equal(s.Missing, []wire.Baseboard{baseboard(r.mad)}) {
					return false
				}
				if r.acks {
					return s.State == join.Committing || s.State == join.ConfiguringNetwork
				}
				return s.State == join.Preparing && s.Config.Coordinator != baseboard(r.mad)
			})
			if n := len(f.history(r.name)); n > 30 {
				t.Errorf("%d revisions for a sled that answers %.40q", n, r.text)
			}
		}
		for _, r := range racks {
			if !r.acks {
				f.runSleds(r.sane)
				f.startJoin(r.name, "172.20.15.22", append(r.others, r.sane)...)
				f.completeJoin(r.name, append(r.others, r.sane)...)
			}
		}
		if strings.Contains(replica.err.String(), "panic") {
			t.Error("the replica panicked")
		}
	})
}
