package declare

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// checkSize checks that d.size is an upper bound on the encoded size, and that d.headroom is exact.
// If no name needs escaping, d.size overestimates only by the first agent's comma.
func checkSize(t interface {
	Helper()
	Errorf(string, ...any)
}, d *document) {
	t.Helper()
	if n := len(encodeString(d)); n > d.size {
		t.Errorf("encoded in %d bytes, but size is %d: %s", n, d.size, encodeString(d))
	}
	headroom := 0
	for _, a := range d.agents {
		if a.state.Valid() {
			headroom += stateHeadroom(a.state)
		}
	}
	if headroom != d.headroom {
		t.Errorf("agents can grow by %d bytes, but headroom is %d: %s", headroom, d.headroom, agentStates(d))
	}
}

func TestSize_OfPlainRecordsIsExact(t *testing.T) {
	for _, record := range []string{
		`{"agents":{}}`, `{"agents":{"a":{"state":"up"}}}`, `{"agents":{"a":{"state":"up"},"b":{"state":"destroyed"}},"x":1,"y":{}}`,
		`{"agents":{"a":{ "state" : "up" , "x" : 1 }}}`, `{"agents":{"a":7}}`,
	} {
		d := mustDecode(t, record)
		comma := min(len(d.agents), 1)
		if d.size != len(record)+comma {
			t.Errorf("%s takes %d bytes, but size is %d", record, len(record), d.size-comma)
		}
		got, _, err := applyToCopy(d, largeLimit, setTo("zz", wire.Up), setTo("0", wire.Destroyed))
		if err != nil || got.size != len(encodeString(got))+1 {
			t.Errorf("%s takes %d bytes, but size is %d, %v", encodeString(got), len(encodeString(got)), got.size-1, err)
		}
	}
}

// replyOverhead covers everything in a reply except the agents.
func TestSize_OverheadOfTheLongestReply(t *testing.T) {
	d := declarationReply{hive: strings.Repeat("h", 64), revision: math.MaxUint64, changed: false, agents: []byte{}}
	if n := len(d.AppendJSON(nil)); n > replyOverhead {
		t.Errorf("%d bytes, but replyOverhead is %d", n, replyOverhead)
	}
}

// A change that exceeds the limit fails with TooLarge and both sizes, and modifies nothing.
// Existing agents can still be changed and destroyed, and other hives are unaffected.
func TestRecordUpToTheLimit(t *testing.T) {
	for _, limit := range []int{1000, 8 << 10} {
		for _, state := range wire.States() {
			d := codec.New()
			var rejected *wire.Error
			for i := 0; rejected == nil; i++ {
				next, changed, err := applyToCopy(d, limit, setTo(fmt.Sprintf("agent-%05d-%s", i, strings.Repeat("x", i%40)), state))
				if err != nil {
					rejected = wire.AsError(err)
					if changed || encodeString(next) != encodeString(d) {
						t.Fatalf("the rejected agent was added")
					}
					break
				}
				d = next
			}
			size, _ := rejected.Details["size"].(int)
			if rejected.Code != wire.TooLarge || rejected.Details["limit"] != limit || size <= limit || size > limit+200 {
				t.Fatalf("limit %d: %v, details %v", limit, rejected, rejected.Details)
			}
			if used := len(encodeString(d)); used < limit*3/4-400 {
				t.Errorf("limit %d: rejected at only %d bytes", limit, used)
			}
			moves := []wire.State{wire.Up, wire.Offline, wire.Paused, wire.Destroyed}
			if state == wire.Destroyed {
				moves = moves[3:]
			}
			for _, to := range moves {
				for i, a := range d.agents { // one at a time, the record is never too large
					next, _, err := applyToCopy(d, limit, setTo(a.name, to))
					if err != nil {
						t.Fatalf("limit %d: %d of %d agents could be made %s: %v", limit, i, len(d.agents), to, err)
					}
					d = next
				}
				checkFits(t, d, limit)
			}
			if _, _, err := applyToCopy(codec.New(), limit, setTo("a", wire.Up)); err != nil {
				t.Errorf("limit %d: a small hive: %v", limit, err)
			}
		}
	}
}

// checkFits checks that neither the encoded document nor a reply that contains it exceeds limit.
func checkFits(t *testing.T, d *document, limit int) {
	t.Helper()
	checkSize(t, d)
	value := d.encode()
	reply := declarationReply{hive: strings.Repeat("h", 64), revision: math.MaxUint64, agents: d.agentsJSON}.AppendJSON(nil)
	if len(value) > limit || len(reply) > limit {
		t.Fatalf("limit %d: the record takes %d bytes, its reply %d", limit, len(value), len(reply))
	}
}

func TestSize_ApplyIsRejectedAtomically(t *testing.T) {
	d := mustDecode(t, `{"agents":{"a":{"state":"up"}}}`)
	got, changed, err := applyToCopy(d, 250, setTo("a", wire.Paused), setTo("b", wire.Up), setTo("c", wire.Up), setTo("d", wire.Up))
	if changed || wire.AsError(err).Code != wire.TooLarge || encodeString(got) != encodeString(d) {
		t.Errorf("changed %v, %v, %s", changed, err, encodeString(got))
	}
	if got, changed, err := applyToCopy(d, 250, setTo("a", wire.Paused), setTo("b", wire.Up)); !changed || err != nil {
		t.Errorf("a change that fits: changed %v, %v, %s", changed, err, encodeString(got))
	}
}

// A no-op succeeds even on a record that exceeds the limit, because it was edited manually or
// stored under a higher limit.
func TestSize_NoOpIsNeverTooLarge(t *testing.T) {
	d := mustDecode(t, `{"agents":{"a":{"state":"up"}}}`)
	if _, changed, err := applyToCopy(d, 10, setTo("a", wire.Up), createAs("a", wire.Paused)); changed || err != nil {
		t.Errorf("changed %v, %v", changed, err)
	}
}

var (
	anyState = rapid.SampledFrom(wire.States())
	// anyConfig generates the config of a change: absent, {} (remove) or an object.
	anyConfig = rapid.Map(rapid.SampledFrom([]string{"", "", "{}", `{"x":[1.0,null]}`, `{"command":["./web","--port","8080"]}`}), func(s string) []byte {
		if s == "" {
			return nil
		}
		return []byte(s)
	})
	anyAgent = rapid.SampledFrom([]string{"a", "b", "c", "Atlas", "x-1", "y_2", strings.Repeat("n", 64)})
	// anyRecord generates declarations as another program or an operator might write them.
	anyRecord = rapid.Custom(func(t *rapid.T) string {
		space := rapid.SampledFrom([]string{"", "", " ", "\n\t"})
		extra := rapid.SampledFrom([]string{``, ``, `"x":1.0`, `"cpu":9007199254740993`, `"t":{"state":"up","state":[]}`, `"\u00e9":null`})
		names := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{
			`"a"`, `"b"`, `"c"`, `"Atlas"`, `"not a name"`, `"\u00e9"`, `""`, `"x-1"`,
		}), 0, 6, rapid.ID[string]).Draw(t, "names")
		var members []string
		for _, name := range names {
			var value []string
			if s := rapid.SampledFrom([]string{`up`, `offline`, `paused`, `destroyed`, `\u0075p`, `banana`}).Draw(t, "state"); s != "banana" {
				value = append(value, space.Draw(t, "space")+`"state"`+space.Draw(t, "space")+`:"`+s+`"`)
			}
			if e := extra.Draw(t, "extra"); e != "" {
				value = append(value, e)
			}
			members = append(members, name+space.Draw(t, "space")+":{"+strings.Join(value, ",")+"}")
		}
		tops := []string{`"agents":{` + strings.Join(members, ",") + `}`}
		if e := extra.Draw(t, "top"); e != "" {
			tops = rapid.Permutation(append(tops, e)).Draw(t, "order")
		}
		return space.Draw(t, "space") + "{" + strings.Join(tops, space.Draw(t, "space")+",") + "}"
	})
)

func TestSize_Property_IsAnUpperBoundOfEveryWrittenRecord(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		record := anyRecord.Draw(t, "record")
		d, err := decodeDocument([]byte(record))
		if err != nil {
			t.Fatalf("%s: %v", record, err)
		}
		limit := rapid.SampledFrom([]int{300, 400, 600, largeLimit}).Draw(t, "limit")
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			var changes []change
			for _, name := range rapid.SliceOfNDistinct(anyAgent, 1, 3, rapid.ID[string]).Draw(t, "agents") {
				changes = append(changes, change{agent: name, state: anyState.Draw(t, "to"), isCreate: rapid.Bool().Draw(t, "create"), config: anyConfig.Draw(t, "config")})
			}
			next, changed, err := applyToCopy(d, limit, changes...)
			if changed {
				checkSize(t, next)
				if n := len(encodeString(next)); n+replyOverhead > limit {
					t.Fatalf("%d bytes past the limit", n+replyOverhead-limit)
				}
			} else if encodeString(next) != encodeString(d) {
				t.Fatalf("modified, although no change was reported (%v): %s", err, encodeString(next))
			}
			if rapid.Bool().Draw(t, "stored and read again") {
				old := next
				if next, err = decodeDocument([]byte(encodeString(next))); err != nil {
					t.Fatalf("%s: %v", encodeString(old), err)
				}
				if agentStates(next) != agentStates(old) {
					t.Fatalf("%s is read again as %s", agentStates(old), agentStates(next))
				}
			}
			d = next
		}
	})
}
