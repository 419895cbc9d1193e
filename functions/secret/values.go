package secret

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"muster/functions/internal/references"
	"muster/internal/ctxtime"
	"muster/internal/seal"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file stores the values, and decides whether they are sealed. Sealing begins once all replicas
// have the same key, and the key [seal.Marker] then records that. From then on, a replica with
// another key, or with none, stores no value and is not ready. Only a key that names the marker's as lost
// can change the marker.

// keyIDField is the field of a replica's service metadata that holds the id of its key.
const keyIDField = "key_id"

// sealingRetry is the time between attempts to begin sealing while the replicas differ.
const sealingRetry = 5 * time.Second

type sealing struct {
	key      *seal.Key // nil if the replica has none
	replicas int       // see [Deps.Replicas]
	list     func(ctx context.Context, function string) ([]map[string]string, error)
	problem  atomic.Pointer[string] // why the replica is not ready; nil if it is
}

// stored returns the entry that holds a version's value. Sealing moves a value atomically, so reading
// its old key first cannot miss it.
func (f *function) stored(ctx context.Context, name, id string) (store.Revision, error) {
	entry, err := store.Read(ctx, f.bucket, seal.ClearKey(name, id))
	if err != nil || !entry.Absent() {
		return entry, err
	}
	return store.Read(ctx, f.bucket, seal.SealedKey(name, id))
}

// value returns a version's value. The error is [wire.SecretNotFound] if no replica can read it.
func (f *function) value(ctx context.Context, name, id string) ([]byte, error) {
	entry, err := f.stored(ctx, name, id)
	if err != nil {
		return nil, err
	} else if entry.Absent() {
		return nil, wire.Errorf(wire.SecretNotFound, "version %s of secret %s is not stored; to use the newest, run muster app restart or muster declare restart", id, name)
	} else if _, _, isSealed := seal.ParseKey(entry.Key); !isSealed {
		return entry.Value, nil
	}
	value, openErr := f.sealing.key.Open(entry.Key, entry.Value)
	if openErr == nil {
		return value, nil
	} else if _, err := f.isSealing(ctx); err != nil {
		return nil, err
	}
	return nil, wire.Errorf(wire.SecretNotFound, "version %s of secret %s cannot be read: %v; run muster secret set %[2]s, and then restart its users", id, name, openErr)
}

// deletions returns the writes that purge the values of versions.
func (f *function) deletions(ctx context.Context, name string, versions []version) (entries []store.Entry, err error) {
	for _, v := range versions {
		entry, err := f.stored(ctx, name, v.ID)
		if err != nil {
			return nil, err
		} else if !entry.Absent() {
			entries = append(entries, purge(entry.Key))
		}
	}
	return entries, nil
}

func (f *function) sealed(name, id string, value []byte) store.Entry {
	key := seal.SealedKey(name, id)
	return store.Entry{Key: key, Value: f.sealing.key.Seal(key, value), Unconditional: true}
}

// isSealing reports whether sealing has begun. It fails if this replica lacks the key for that.
func (f *function) isSealing(ctx context.Context) (bool, error) {
	marker, err := store.Read(ctx, f.bucket, seal.Marker)
	if err != nil {
		return false, err
	}
	if own := f.sealing.key.ID(); !marker.Absent() && string(marker.Value) != own {
		e := wire.Errorf(wire.Unavailable, "the secrets are sealed with key %.16s, and this replica's key is %s; start it with the right --secret-file", marker.Value, cmp.Or(own, "missing"))
		f.sealing.problem.Store(&e.Message)
		return false, e
	}
	f.sealing.problem.Store(nil)
	return !marker.Absent(), nil
}

// beginSealing is like isSealing, but first begins sealing if it can. obstacle says why a replica
// with a key cannot.
func (f *function) beginSealing(ctx context.Context) (isSealing bool, obstacle string, err error) {
	if isSealing, err = f.isSealing(ctx); isSealing || err != nil || f.sealing.key == nil {
		return isSealing, "", err
	}
	names, err := f.names(ctx)
	if err != nil {
		return false, "", err
	}
	replicas, err := f.sealing.list(ctx, wire.Secret)
	switch {
	case err != nil:
		return false, "", err
	case len(replicas) == 0:
		return false, "this replica cannot list the others; if its NATS user is older than this release, run muster perms again", nil
	case slices.ContainsFunc(replicas, func(r map[string]string) bool { return r[keyIDField] != f.sealing.key.ID() }):
		return false, "a replica runs an older release, or lacks this --secret-file", nil
	case len(replicas) < f.sealing.replicas && len(names) > 0: // a new cluster need not wait
		return false, "a node is down, and may run an older release", nil
	}
	marker, err := store.Read(ctx, f.bucket, seal.Marker)
	if err == nil && marker.Absent() {
		_, err = f.bucket.Write(ctx, []store.Entry{{Key: seal.Marker, Value: []byte(f.sealing.key.ID()), Follows: marker.Revision}})
	}
	// Another replica may have written the marker first.
	if isSealing, readErr := f.isSealing(ctx); isSealing || readErr != nil {
		return isSealing, "", readErr
	}
	return false, "", wire.Errorf(wire.Unavailable, "cannot record that the secrets are sealed: %v", err)
}

// replaceLostKey puts this replica's key into the marker, if that holds the key which it replaces. It
// changes no value, so those of the lost key open again if the replacement is reversed.
func (f *function) replaceLostKey(ctx context.Context) error {
	key := f.sealing.key
	if key == nil || key.Replaces == "" {
		return nil
	}
	marker, err := store.Read(ctx, f.bucket, seal.Marker)
	if err != nil || string(marker.Value) != key.Replaces {
		return err
	}
	replicas, err := f.sealing.list(ctx, wire.Secret)
	if err != nil {
		return err
	} else if slices.ContainsFunc(replicas, func(r map[string]string) bool { return r[keyIDField] == key.Replaces }) {
		return wire.Errorf(wire.Unavailable, "a running replica still has key %s; copy its --secret-file, or stop it if that file is lost", key.Replaces)
	}
	if _, err = f.bucket.Write(ctx, []store.Entry{{Key: seal.Marker, Value: []byte(key.ID()), Follows: marker.Revision}}); err == nil {
		f.log.Warn("replaced a lost key; set the secrets that muster secret list marks", "lost_key_id", key.Replaces, "key_id", key.ID())
	}
	return err
}

// sealAll seals the values that are still in clear, unless there is an obstacle.
func (f *function) sealAll(ctx context.Context) (obstacle string, err error) {
	if isSealing, obstacle, err := f.beginSealing(ctx); !isSealing {
		return obstacle, err
	}
	names, err := f.names(ctx)
	for _, name := range names {
		// Each write takes one version, because all of them may exceed the size of a batch.
		for next, hasMore := 0, true; hasMore; {
			result, updateErr := f.records.UpdateAlone(ctx, name, store.Origin{}, func(secret *record, _ store.Position) (store.Decision, error) {
				for ; next < len(secret.Versions); next++ {
					id := secret.Versions[next].ID
					if entry, err := store.Read(ctx, f.bucket, seal.ClearKey(name, id)); err != nil || !entry.Absent() {
						return store.Decision{Changed: true, With: []store.Entry{f.sealed(name, id, entry.Value), purge(entry.Key)}}, err
					}
				}
				return store.Decision{}, nil
			})
			if updateErr != nil && wire.AsError(updateErr).Code != wire.CorruptRecord {
				return "", errors.Join(err, updateErr)
			}
			hasMore = result.Changed
		}
	}
	return "", err
}

// settleSealing runs until the replica has checked its key and, if it has one, has sealed all values.
func (f *function) settleSealing(ctx context.Context) {
	const firstPause = 50 * time.Millisecond
	logged := ""
	for pause := firstPause; ; pause = min(2*pause, sealingRetry) {
		attempt, cancel := context.WithTimeout(ctx, time.Minute)
		replaceErr := f.replaceLostKey(attempt)
		obstacle, err := f.sealAll(attempt)
		if err != nil {
			err = cmp.Or(replaceErr, err)
		}
		cancel()
		switch {
		case references.IsDenied(err): // the NATS user predates the function
			f.sealing.problem.CompareAndSwap(&notChecked, nil)
			return
		case err != nil:
			obstacle = wire.AsError(err).Message
		case obstacle == "" && logged != "":
			f.log.Info("the secrets are sealed", "key_id", f.sealing.key.ID())
			return
		case obstacle == "":
			return
		}
		// Other obstacles than a wrong key are normal while replicas start.
		if problem := f.sealing.problem.Load(); problem == &notChecked {
			pause = firstPause // readiness waits for the check
		} else if (problem != nil || pause == sealingRetry) && obstacle != logged && ctx.Err() == nil {
			f.log.Warn("cannot seal secrets", "cause", obstacle)
			logged = obstacle
		}
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
	}
}

var notChecked = "not checked yet"

func (f *function) checkKey() []runtime.Check {
	if problem := f.sealing.problem.Load(); problem != nil {
		return []runtime.Check{{Name: "key of the secrets", Detail: *problem}}
	}
	return nil
}
