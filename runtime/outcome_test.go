package runtime

import (
	"context"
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
