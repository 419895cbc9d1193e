package acceptance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// longName returns distinct names of the maximum length.
func longName(i int) string { return fmt.Sprintf("%05d", i) + strings.Repeat("x", 59) }

// manyAgentsBody returns an apply body with n long-named agents in state s, numbered starting at
// from.
func manyAgentsBody(from, n int, s string) string {
	var b strings.Builder
	b.WriteString(`{"reply":"brief","agents":{`)
	for i := from; i < from+n; i++ {
		if i > from {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, `%q:{"state":%q}`, longName(i), s)
	}
	return b.String() + "}}"
}

const smallMaxPayload = 64 << 10 // max_payload of the servers here
const limit = smallMaxPayload - 16<<10

func TestRecordGrowsUntilRefused(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t, natstest.MaxPayload(smallMaxPayload))
		r := startReplica(t, s.URL(), "declare")
		nc := natstest.Connect(t, s.URL())
		kv := wantedBucket(t, nc)
		agents := 0
		for ; ; agents += 50 { // in steps of 50, and then of 1
			if got := mustRequest(t, nc, "muster.declare.apply.h1", manyAgentsBody(agents, 50, "up")); got.failure != nil {
				checkTooLarge(t, got)
				break
			}
		}
		value, rev := kv.value("h1")
		var refused parsedReply
		for ; refused.failure == nil; agents++ {
			refused = mustRequest(t, nc, "muster.declare.set.h1."+longName(agents), stateBody("up"))
			if refused.failure == nil {
				value, rev = kv.value("h1")
			}
		}
		agents--
		checkTooLarge(t, refused)
		for _, op := range []string{"create.h1.newcomer", "set.h1.newcomer"} {
			if got := mustRequest(t, nc, "muster.declare."+op, stateBody("destroyed")); got.failure != nil {
				checkTooLarge(t, got)
			} else {
				value, rev = kv.value("h1") // a shorter name may still fit
			}
		}
		if after, at := kv.value("h1"); after != value || at != rev {
			t.Errorf("a refused change moved the record from revision %d to %d", rev, at)
		}
		if len(value) > limit || len(value) < limit*2/3 {
			t.Errorf("the record was refused at %d bytes of %d", len(value), limit)
		}

		checkNoTimeout(t, "change an agent of the full hive", func() {
			if d := mustRequest(t, nc, "muster.declare.set.h1."+longName(0), stateBody("paused")).mustSucceed(t); !d.Changed || d.Revision <= rev {
				t.Errorf("changed %t at %d", d.Changed, d.Revision)
			}
		})
		checkNoTimeout(t, "declare a new small hive", func() {
			mustRequest(t, nc, "muster.declare.create.h2.a", stateBody("up")).mustSucceed(t)
		})
		// Every agent of a full hive can still be given the state with the longest name.
		mustRequest(t, nc, "muster.declare.apply.h1", manyAgentsBody(0, agents/2, "destroyed")).mustSucceed(t)
		mustRequest(t, nc, "muster.declare.apply.h1", manyAgentsBody(agents/2, agents-agents/2, "destroyed")).mustSucceed(t)
		checkNoTimeout(t, "view the full hive", func() {
			if d := mustRequest(t, nc, "muster.declare.view.h1", "").mustSucceed(t); len(d.Agents) < agents {
				t.Errorf("%d agents, want %d", len(d.Agents), agents)
			}
		})
		if n := r.bus.Conn().Stats().Reconnects; n != 0 {
			t.Errorf("the function lost its connection %d times", n)
		}
	})
}

// checkTooLarge checks that a rejection reports the size and the limit.
func checkTooLarge(t *testing.T, a parsedReply) {
	t.Helper()
	e := a.mustFailWith(t, wire.TooLarge)
	if size, most := intDetail(e, "size"), intDetail(e, "limit"); most != limit || size <= most {
		t.Errorf("sizes of %s: the limit is %d", a.raw, limit)
	}
}

// checkNoTimeout fails the test if f has to wait for a timeout, which is what an oversized message causes.
func checkNoTimeout(t *testing.T, what string, f func()) {
	t.Helper()
	began := time.Now()
	f()
	if took := time.Since(began); took > promisedLimit(time.Second) {
		t.Errorf("%s took %v", what, took)
	}
}

// Muster rejects oversized request bodies, and directly written records that are too large for a
// reply.
func TestLargeBodiesAndRecordsAreRefused(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		r := startReplica(t, s.URL(), "declare")
		nc := natstest.Connect(t, s.URL())
		body := `{"state":"up"` + strings.Repeat(" ", 256<<10) + "}"
		e := mustRequest(t, nc, "muster.declare.set.h1.a", body).mustFailWith(t, wire.TooLarge)
		if intDetail(e, "size") != int64(len(body)) || intDetail(e, "limit") != 256<<10 {
			t.Errorf("sizes %v of a body of %d bytes", e.Details, len(body))
		}
		kv := wantedBucket(t, nc)
		large := 1<<20 - 16<<10
		kv.put("h1", `{"agents":{"a":{"state":"up"}},"by-hand":"`+strings.Repeat("x", large)+`"}`)
		before, rev := kv.value("h1")
		if got := mustRequest(t, nc, "muster.declare.set.h1.b", stateBody("up")).mustFailWith(t, wire.TooLarge); intDetail(got, "limit") != int64(large) {
			t.Errorf("limit %v, want %d", got.Details, large)
		}
		if after, at := kv.value("h1"); after != before || at != rev {
			t.Error("a refused change was stored")
		}
		mustRequest(t, nc, "muster.declare.set.h2.b", stateBody("up")).mustSucceed(t)
		if n := r.bus.Conn().Stats().Reconnects; n != 0 {
			t.Errorf("the function lost its connection %d times", n)
		}
	})
}

func TestPagesFitASmallServer(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t, natstest.MaxPayload(smallMaxPayload))
		startReplica(t, s.URL(), "declare")
		nc := natstest.Connect(t, s.URL())
		const hives = 1000
		names := make([]string, hives)
		for from := 0; from < hives; from += 100 {
			for i, got := range requestConcurrently(t, nc, 100, func(i int) request {
				names[from+i] = longName(from + i)
				return request{"muster.declare.apply." + names[from+i], manyAgentsBody(0, 20, "destroyed"), nil}
			}) {
				if got.failure != nil {
					t.Fatalf("hive %d: %s", from+i, got.raw)
				}
			}
		}
		for _, limit := range []int{0, 1000, 999, 100} {
			if got := listAllPages(t, nc, limit); strings.Join(got, " ") != strings.Join(names, " ") {
				t.Errorf("pages of %d hold %d hives in this order: %.200v, want all %d in order", limit, len(got), got, hives)
			}
		}
		checkNoTimeout(t, "view", func() {
			if d := mustRequest(t, nc, "muster.declare.view."+names[999], "").mustSucceed(t); len(d.Agents) != 20 {
				t.Errorf("%d agents", len(d.Agents))
			}
		})
		// Store a record that is too large for any reply.
		wantedBucket(t, nc).put("huge", `{"agents":{"a":{"state":"up"}`+strings.Repeat(" ", smallMaxPayload-8<<10)+"}}")
		checkNoTimeout(t, "view a record larger than a reply", func() {
			if got := mustRequest(t, nc, "muster.declare.view.huge", ""); got.failure != nil {
				checkTooLarge(t, got)
			}
		})
		checkNoTimeout(t, "status of that record", func() {
			if got := mustRequest(t, nc, "muster.declare.status.huge", ""); got.failure != nil {
				checkTooLarge(t, got)
			}
		})
		mustRequest(t, nc, "muster.declare.apply.full", manyAgentsBody(0, 300, "up")).mustSucceed(t)
		checkNoTimeout(t, "status of a full hive", func() {
			if got := mustRequest(t, nc, "muster.declare.status.full", ""); got.failure != nil {
				checkTooLarge(t, got)
			}
		})
	})
}

// listAllPages reads all pages of declare.list and returns the hives' names.
func listAllPages(t *testing.T, nc *nats.Conn, limit int) (names []string) {
	t.Helper()
	for after := ""; ; {
		var page struct {
			Hives []wire.HiveLine `json:"hives"`
			Next  *string         `json:"next"`
		}
		body := fmt.Sprintf(`{"after":%q,"limit":%d}`, after, limit)
		if limit == 0 {
			body = fmt.Sprintf(`{"after":%q}`, after)
		}
		checkNoTimeout(t, "a page", func() { mustRequest(t, nc, "muster.declare.list", body).mustDecode(t, &page) })
		if page.Next == nil || len(page.Hives) == 0 || limit > 0 && len(page.Hives) > limit {
			t.Fatalf("page after %q: %d hives, next %v", after, len(page.Hives), page.Next)
		}
		for _, h := range page.Hives {
			names = append(names, h.Hive)
			if h.Agents != 20 || h.Revision == 0 {
				t.Errorf("line %+v, want 20 agents and a revision", h)
			}
		}
		if after = *page.Next; after == "" {
			return names
		}
	}
}
