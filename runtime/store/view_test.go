package store

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// textCodec stores plain strings as documents.
var textCodec = Codec[*string]{
	New: func() *string { return new(string) }, Clone: func(d *string) *string { c := *d; return &c },
	Decode: func(b []byte) (*string, error) { d := string(b); return &d, nil }, Encode: func(d *string) []byte { return []byte(*d) },
}

// lostConfirmLog is a log whose first Confirm request is lost and times out.
type lostConfirmLog struct {
	*Memory
	calls atomic.Int64
}

func (l *lostConfirmLog) Confirm(then func(func(string, uint64) bool)) {
	if l.calls.Add(1) == 1 {
		time.AfterFunc(600*time.Millisecond, func() { then(nil) })
		return
	}
	l.Memory.Confirm(then)
}

// A lost confirmation delays only the reads that it covers. Later reads get another one.
func TestView_LostConfirmationDoesNotDelayLaterReads(t *testing.T) {
	for name, later := range map[string]time.Duration{"before it counts as slow": time.Millisecond, "after it counts as slow": 200 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &lostConfirmLog{Memory: NewMemory("b")}
				s := New(l, textCodec, Config{})
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if _, err := s.Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = "v"; return true, nil }); err != nil {
					t.Fatal(err)
				}
				first := make(chan time.Duration, 1)
				began := time.Now()
				go func() {
					if r, err := s.View(ctx, "k"); err != nil || *r.Doc != "v" {
						t.Errorf("the first view: %v, %v", r, err)
					}
					first <- time.Since(began)
				}()
				time.Sleep(later)
				for range 3 {
					asked := time.Now()
					if r, err := s.View(ctx, "k"); err != nil || *r.Doc != "v" {
						t.Errorf("%v, %v", r, err)
					}
					if took := time.Since(asked); took > slowConfirm {
						t.Errorf("a later view took %v", took)
					}
				}
				if took := <-first; took < 600*time.Millisecond {
					t.Errorf("the first view took %v, so its confirmation was not lost", took)
				}
				synctest.Wait()
				s.mu.Lock()
				defer s.mu.Unlock()
				if len(s.confirmers) > 0 || len(s.viewers) > 0 {
					t.Errorf("%d confirmers and %d viewers remain", len(s.confirmers), len(s.viewers))
				}
			})
		})
	}
}
