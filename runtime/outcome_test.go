package runtime

import (
	"context"
	"errors"
	"testing"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func TestOutcome_NotAppliedCoversTheWholeRequest(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		records := store.New(store.NewMemory("b"), store.Codec[string]{
			New:    func() string { return "" },
			Decode: func(b []byte) (string, error) { return string(b), nil },
			Encode: func(string) []byte { return []byte("{}") },
			Clone:  func(s string) string { return s },
		}, store.Config{})
		late := wire.Errorf(wire.DeadlineExceeded, "late").With("outcome", wire.NotApplied)
		failing := func(op Op, err error) Op {
			return NewOp[struct{}, struct{}](op, func(context.Context, *Request[struct{}]) (any, error) { return nil, err })
		}
		s := natstest.Start(t)
		bus, service := serveOps(t, s.URL(),
			failing(Op{Name: "read"}, late),
			failing(Op{Name: "write", Changes: true}, late),
			failing(Op{Name: "contend", Changes: true}, wire.Errorf(wire.Contended, "lost")),
			failing(Op{Name: "outage", Changes: true}, wire.Errorf(wire.Unavailable, "down")),
			failing(Op{Name: "refuse", Changes: true}, wire.Invalid("", "no")),
			failing(Op{Name: "custom", Changes: true}, wire.Errorf("Later", "later").WithStatus(503)),
			failing(Op{Name: "crash", Changes: true}, errors.New("bug")),
			NewOp[struct{}, struct{}](Op{Name: "huge", Changes: true}, func(context.Context, *Request[struct{}]) (any, error) {
				return make(wire.Raw, 2<<20), nil
			}),
			NewOp[struct{}, struct{}](Op{Name: "steps", Changes: true}, func(ctx context.Context, _ *Request[struct{}]) (any, error) {
				if _, err := records.Update(ctx, "k", store.Origin{}, func(string, uint64) (bool, error) { return true, nil }); err != nil {
					return nil, err
				}
				return nil, late
			}))
		defer stopServing(t, bus, service)
		nc := natstest.Connect(t, s.URL())
		for _, c := range []struct{ op, id, timeout, want string }{
			{"write", "again", "1ns", wire.Unknown}, // too old on arrival, as after a stall
			{"write", "", "1ns", wire.NotApplied},
			{"write", "again", "30s", wire.Unknown},
			{"write", "", "30s", wire.NotApplied},
			{"contend", "again", "30s", wire.Unknown},
			{"steps", "", "30s", wire.Unknown},
			{"outage", "", "30s", wire.NotApplied},
			{"outage", "again", "30s", wire.Unknown},
			{"refuse", "again", "30s", wire.NotApplied},
			{"custom", "", "30s", wire.NotApplied},
			{"custom", "again", "30s", wire.Unknown},
			{"crash", "", "30s", wire.Unknown},
			{"huge", "", "30s", wire.Unknown},
			{"read", "again", "30s", wire.NotApplied},
		} {
			headers := []string{wire.HeaderTimeout, c.timeout}
			if c.id != "" {
				headers = append(headers, wire.HeaderRequestID, c.id)
			}
			if e, err := askOwn(nc, c.op, "", headers...); err != nil || e.Details["outcome"] != c.want {
				t.Errorf("%+v: got %+v, %v", c, e, err)
			}
		}
	})
}
