package store

import (
	"context"
	"testing"

	"muster/wire"
)

// lostAckLog stores its first write but reports it as unacknowledged.
type lostAckLog struct {
	*Memory
	written bool
}

func (d *lostAckLog) Write(ctx context.Context, entries []Entry) (uint64, error) {
	revision, err := d.Memory.Write(ctx, entries)
	if !d.written {
		d.written = true
		return 0, ErrUnacknowledged
	}
	return revision, err
}

// Create recognizes its own write after a lost acknowledgement, and does not mistake it for another
// writer's value.
func TestCreate_RecognizesItsUnacknowledgedWrite(t *testing.T) {
	log := &lostAckLog{Memory: NewMemory(wire.BucketNetworks)}
	revision, err := Create(t.Context(), log, "k", []byte("mine"))
	if err != nil || revision != 1 {
		t.Errorf("revision %d, %v; want 1", revision, err)
	}
	if revision, err = Create(t.Context(), log, "k", []byte("mine")); err != nil || revision != 0 {
		t.Errorf("created an existing key: revision %d, %v", revision, err)
	}
}
