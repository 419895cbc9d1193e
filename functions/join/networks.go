package join

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/runtime/store"
	"muster/wire"
)

// Network configs lie in a bucket of their own, since they hold secrets and a rack's record becomes an event. A config is
// stored under <rack>.<generation> before the record takes its generation, and never changed; numbers may skip.

func networkKey(rack string, generation uint64) string {
	return rack + "." + strconv.FormatUint(generation, 10)
}

// kept is where a request's config is stored. Its key may hold another one once the rack was reset.
type kept struct {
	generation uint64
	revision   uint64 // 0: nothing is stored
	value      []byte
}

// keep stores a config under the first free generation from one on, and returns where.
func (f *function) keep(ctx context.Context, rack string, from uint64, c *wire.RackNetworkConfig) (kept, error) {
	stored := *c
	if stored.BGP == nil { // requests may leave it out, readers of a config need not expect that
		stored.BGP = []wire.BGP{}
	}
	value, err := json.Marshal(stored, json.Deterministic(true))
	if err != nil {
		return kept{}, fmt.Errorf("encode network config: %w", err)
	}
	if limit := f.Networks.MaxValue(); len(value) > limit {
		return kept{}, store.TooLarge("the network config", len(value), limit)
	}
	for generation := from; ; generation++ {
		revision, err := store.Create(ctx, f.Networks, networkKey(rack, generation), value)
		if err != nil {
			return kept{}, err
		}
		if revision != 0 {
			return kept{generation, revision, value}, nil
		}
	}
}

// hold makes sure that a new rack has the config that it was accepted with. Since that was stored others may have started the rack
// and reset it, which removes all configs and leaves no trace in the record.
func (f *function) hold(ctx context.Context, rack, id string, k kept) error {
	key := networkKey(rack, k.generation)
	for {
		rev, err := store.Read(ctx, f.Networks, key)
		if err != nil || rev.Revision == k.revision {
			return err
		}
		now, err := f.racks.View(ctx, rack)
		if err != nil || now.Doc.ID != id || now.Doc.Resetting {
			return err
		}
		if !rev.Absent() { // of a request that came too late to be taken
			if _, err := store.PurgeAt(ctx, f.Networks, key, rev.Revision); err != nil {
				return err
			}
		}
		if k.revision, err = store.Create(ctx, f.Networks, key, k.value); err != nil {
			return err
		}
	}
}

// errNoConfig is the cause of the error for an accepted config that is not there.
var errNoConfig = errors.New("the accepted config is not there")

// accepted reads the config that is in force by a record. It fails with machine.ErrMoved when that is not there since the rack was reset:
// configs go before their record.
func (f *function) accepted(ctx context.Context, rack string, base *machine.Record) (*wire.RackNetworkConfig, error) {
	c, err := f.config(ctx, rack, base.InForce())
	if !errors.Is(err, errNoConfig) {
		return c, err
	}
	now, viewErr := f.racks.View(ctx, rack)
	switch {
	case viewErr != nil:
		return nil, viewErr
	case now.Doc.Resetting || now.Doc.ID != base.ID:
		return nil, machine.ErrMoved
	}
	return nil, err
}

// config reads a stored config.
func (f *function) config(ctx context.Context, rack string, generation uint64) (*wire.RackNetworkConfig, error) {
	key := networkKey(rack, generation)
	rev, err := store.Read(ctx, f.Networks, key)
	if err != nil {
		return nil, err
	}
	c := &wire.RackNetworkConfig{}
	if rev.Absent() {
		rev.Key = key
		return nil, store.Corrupt(f.Networks.Bucket(), rev, errNoConfig)
	}
	if err := json.Unmarshal(rev.Value, c); err != nil {
		return nil, store.Corrupt(f.Networks.Bucket(), rev, err)
	}
	return c, nil
}

// drop removes a request's config, and none that has come in its place.
func (f *function) drop(ctx context.Context, rack string, k kept) error {
	_, err := store.PurgeAt(ctx, f.Networks, networkKey(rack, k.generation), k.revision)
	return err
}
