package join

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/runtime/store"
	"muster/wire"
)

// This file stores the network configs of racks. The configs contain secrets, so they have their
// own bucket, f.Networks. The rest of a rack's state is in its record, every revision of which is
// published as an event. A config is stored under <rack>.<generation> before the record refers to
// that generation, and is never modified. Generations may have gaps. A reset of a rack deletes its
// configs and then its record.

func networkKey(rack string, generation uint64) string {
	return rack + "." + strconv.FormatUint(generation, 10)
}

// stagedConfig identifies the config that a request has stored. After a reset of the rack, the same
// key may hold a different config; the revision distinguishes them.
type stagedConfig struct {
	generation uint64
	revision   uint64 // store revision; 0 if nothing was stored
	value      []byte // the encoded config
}

// storeConfig stores c under the lowest unused generation that is at least from.
func (f *function) storeConfig(ctx context.Context, rack string, from uint64, c *wire.RackNetworkConfig) (stagedConfig, error) {
	stored := *c
	if stored.BGP == nil { // optional in requests, but always present in stored configs
		stored.BGP = []wire.BGP{}
	}
	value, err := json.Marshal(stored, json.Deterministic(true))
	if err != nil {
		return stagedConfig{}, fmt.Errorf("encode network config: %w", err)
	}
	if limit := f.Networks.MaxValue(); len(value) > limit {
		return stagedConfig{}, store.TooLarge("the network config", len(value), limit)
	}
	for generation := from; ; generation++ {
		revision, err := store.Create(ctx, f.Networks, networkKey(rack, generation), value)
		if err != nil {
			return stagedConfig{}, err
		}
		if revision != 0 { // 0 means that the key is taken
			return stagedConfig{generation, revision, value}, nil
		}
	}
}

// ensureConfigStored verifies that the config of a newly created rack is still stored, and stores
// it again if not. After this request stored the config and before it created the record, other
// requests may have created and reset the rack, which deletes all of the rack's configs. id is the
// ID of this request's join; nothing is restored if that join has been or is being reset.
func (f *function) ensureConfigStored(ctx context.Context, rack, id string, staged stagedConfig) error {
	key := networkKey(rack, staged.generation)
	for {
		rev, err := store.Read(ctx, f.Networks, key)
		if err != nil || rev.Revision == staged.revision {
			return err
		}
		current, err := f.racks.View(ctx, rack)
		if err != nil || current.Doc.ID != id || current.Doc.Resetting {
			return err
		}
		if !rev.Absent() { // a different config, stored by a request whose join did not create the record
			if _, err := store.PurgeAt(ctx, f.Networks, key, rev.Revision); err != nil {
				return err
			}
		}
		if staged.revision, err = store.Create(ctx, f.Networks, key, staged.value); err != nil {
			return err
		}
	}
}

// errNoConfig is the cause of the CorruptRecord error for a config that is missing.
var errNoConfig = errors.New("the accepted network config is missing")

// readCurrentConfig reads the config that the sleds should have according to base, a snapshot of
// the rack's record. If the config is missing because of a reset, it returns machine.ErrMoved,
// which tells the caller to reread the record and retry.
func (f *function) readCurrentConfig(ctx context.Context, rack string, base *machine.Record) (*wire.RackNetworkConfig, error) {
	c, err := f.readConfig(ctx, rack, base.CurrentGeneration())
	if !errors.Is(err, errNoConfig) {
		return c, err
	}
	current, viewErr := f.racks.View(ctx, rack)
	switch {
	case viewErr != nil:
		return nil, viewErr
	case current.Doc.Resetting || current.Doc.ID != base.ID:
		return nil, machine.ErrMoved
	}
	return nil, err
}

// readConfig reads the config with the given generation.
func (f *function) readConfig(ctx context.Context, rack string, generation uint64) (*wire.RackNetworkConfig, error) {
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

// cleanupTimeout limits the time spent deleting a config that was not accepted.
const cleanupTimeout = 2 * time.Second

// deleteConfig deletes a staged config, unless its key has been rewritten since. It uses its own
// context, so that the config is deleted even if the request that stored it has timed out.
func (f *function) deleteConfig(rack string, staged stagedConfig) error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	_, err := store.PurgeAt(ctx, f.Networks, networkKey(rack, staged.generation), staged.revision)
	return err
}
