package store

import (
	"context"
	"reflect"
	"strconv"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

// countingLog counts the calls to At and After.
type countingLog struct {
	*Memory
	at, after atomic.Int64
}

func (l *countingLog) At(ctx context.Context, rev uint64) (Revision, error) {
	l.at.Add(1)
	return l.Memory.At(ctx, rev)
}

func (l *countingLog) After(ctx context.Context, key string, rev uint64) (Revision, error) {
	l.after.Add(1)
	return l.Memory.After(ctx, key, rev)
}

// Prefetching yields the same history, however a key's revisions are interleaved with others. Each
// revision is read once, unless one was written manually.
func TestReadAhead_YieldsTheSameHistory(t *testing.T) {
	t.Parallel()
	property.Check(t, func(t *rapid.T) {
		ctx, log, manual := t.Context(), &countingLog{Memory: NewMemory("b")}, rapid.Bool().Draw(t, "manual")
		s := New(log.Memory, textCodec, Config{})
		gaps := rapid.SliceOfN(rapid.IntRange(0, 40), 1, 100).Draw(t, "gaps")
		for i, gap := range gaps {
			for range gap {
				log.Put("other", nil)
			}
			if manual && gap%5 == 0 {
				log.Put("k", []byte("manual"))
			} else if _, err := s.Update(ctx, "k", Origin{}, func(d *string, _ uint64) (bool, error) { *d = strconv.Itoa(i); return true, nil }); err != nil {
				t.Fatal(err)
			}
		}
		last, err := Read(ctx, log.Memory, "k")
		ahead := ReadAhead(ctx, log, uint64(gaps[0])+1, last)
		for err == nil && last.Revision != 0 {
			want, _, _ := Before(ctx, log.Memory, last)
			if last, _, err = Before(ctx, ahead, last); !reflect.DeepEqual(last, want) {
				t.Fatalf("%+v, want %+v", last, want)
			}
		}
		if err != nil || !manual && (log.at.Load() != 0 || int(log.after.Load()) != len(gaps)-1) {
			t.Fatalf("%v; of %d revisions %d were read ahead and %d later", err, len(gaps), log.after.Load(), log.at.Load())
		}
	})
}
