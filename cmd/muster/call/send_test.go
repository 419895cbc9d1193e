package call

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestSend_RepeatsWithOneID(t *testing.T) {
	const (
		silence     = ""
		unavailable = `{"error_code":"Unavailable","status":503,"retryable":true,"details":{"reason":"jetstream_unavailable"}}`
		denied      = `{"error_code":"Unavailable","status":503,"retryable":true,"details":{"reason":"permission_denied"}}`
		unconfirmed = `{"error_code":"DeadlineExceeded","status":504,"retryable":true,"details":{"outcome":"unknown"}}`
		late        = `{"error_code":"DeadlineExceeded","status":504,"retryable":true,"details":{"outcome":"not_applied"}}`
		recorded    = `{"error_code":"DeadlineExceeded","status":504,"retryable":true,"details":{"outcome":"recorded"}}`
		change      = "declare.restart.h1.web"
	)
	for _, c := range []struct {
		name, subject string
		replies       []string // the last one is repeated
		code          int
		output        string
		repeats       bool
		hasID         bool
	}{
		{"frozen replica", change, []string{silence, silence, "{}"}, cli.OK, "{}", true, true},
		{"short outage", change, []string{unavailable, silence, unavailable, "{}"}, cli.OK, "{}", true, true},
		{"long outage", change, []string{unavailable}, cli.Unavailable, "jetstream_unavailable", true, true},
		{"outage, then silence", change, []string{unavailable, silence}, cli.Unavailable, "jetstream_unavailable", true, true},
		{"unconfirmed write", change, []string{unconfirmed, late, "{}"}, cli.OK, "{}", true, true},
		{"unconfirmed write, then an outage", change, []string{unconfirmed, unavailable}, cli.Unavailable, `"outcome":"unknown"`, true, true},
		{"outage, then an unconfirmed write", change, []string{unavailable, unconfirmed}, cli.Unavailable, `"outcome":"unknown"`, true, true},
		{"outage, then a timeout", change, []string{unavailable, late}, cli.Unavailable, "jetstream_unavailable", true, true},
		{"recorded change", "join.complete.r1", []string{recorded}, cli.Unavailable, "recorded", false, true},
		{"no reply", change, []string{silence}, cli.Unavailable, "no reply", true, true},
		{"lasting cause", change, []string{denied}, cli.Unavailable, "permission_denied", false, true},
		{"secret", "secret.set.db", []string{silence, "{}"}, cli.OK, "{}", true, true},
		{"custom function", "counter.add.k", []string{silence, unavailable, "{}"}, cli.OK, "{}", true, true},
		{"read", "declare.view.h1", []string{unavailable}, cli.Unavailable, "jetstream_unavailable", true, false},
		{"trigger", "trigger." + change, []string{silence}, cli.Unavailable, "no reply", false, false},
		{"sled", "sled.p.s.reset", []string{unavailable}, cli.Unavailable, "jetstream_unavailable", false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				url := natstest.Start(t, natstest.WithoutJetStream()).URL()
				nc := natstest.Connect(t, url)
				var mu sync.Mutex
				var ids []string
				_, err := nc.Subscribe("muster.>", func(m *nats.Msg) {
					mu.Lock()
					reply := &nats.Msg{Data: []byte(c.replies[min(len(ids), len(c.replies)-1)])}
					ids = append(ids, m.Header.Get(wire.HeaderRequestID))
					mu.Unlock()
					if caller.ParseErrorReply(reply.Data) != nil {
						reply.Header = nats.Header{wire.HeaderErrorCode: {"503"}}
					}
					if len(reply.Data) > 0 {
						_ = m.RespondMsg(reply) // a lost reply fails the checks below
					}
				})
				if err != nil || nc.Flush() != nil {
					t.Fatal("cannot subscribe:", err)
				}
				r := muster.Run("call", "--nats", url, c.subject)
				mu.Lock()
				defer mu.Unlock()
				if r.Code != c.code || !strings.Contains(r.Out+r.Err, c.output) {
					t.Errorf("got %+v, want exit %d and %q", r, c.code, c.output)
				}
				if len(ids) > 1 != c.repeats || ids[0] != "" != c.hasID || len(slices.Compact(slices.Clone(ids))) != 1 {
					t.Errorf("the requests had the ids %q", ids)
				}
				if advised := strings.Contains(r.Err, fmt.Sprintf("--id %s\n", ids[0])); advised != (c.hasID && c.code != cli.OK) {
					t.Errorf("the id is %q, and the error is %q", ids[0], r.Err)
				}
			})
		})
	}
}
