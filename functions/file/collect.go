package file

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"muster/functions/internal/references"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// This file deletes files. A deletion marks the record as discarded, deletes the chunks, and then
// deletes the record. The next collection finishes one that was interrupted.

const tombstoneTTL = time.Minute

func (f *function) remove(ctx context.Context, r *runtime.Request[wire.FileRemove]) (any, error) {
	digest := r.IDs[0]
	if err := checkDigest(digest); err != nil {
		return nil, err
	}
	if !r.Body.Force {
		used, err := f.holders.Scan(ctx)
		if err != nil {
			return nil, err
		}
		if holder := used.Holder(digest); holder != "" {
			return nil, wire.Errorf(wire.InUse, "file %.12s is in use by %s", digest, holder)
		}
	}
	result, err := f.update(ctx, digest, func(file *record) { file.Discarded = true })
	return wire.FileRemoved{SHA256: digest, Changed: result.Changed}, err
}

// update modifies the record of a file that exists, and deletes the file if it is then discarded.
func (f *function) update(ctx context.Context, digest string, modify func(*record)) (store.Result[*record], error) {
	result, err := f.records.Update(ctx, digest, store.Origin{}, func(file *record, _ uint64) (bool, error) {
		before := *file
		if file.exists() {
			modify(file)
		}
		return !file.equal(&before), nil
	})
	if err == nil && result.Doc.Discarded {
		err = f.finishDiscard(ctx, digest, result.Doc.Upload)
	}
	return result, err
}

func (f *function) finishDiscard(ctx context.Context, digest, upload string) error {
	if err := f.deleteChunks(ctx, upload); err != nil {
		return err
	}
	_, err := f.records.UpdateAlone(ctx, digest, store.Origin{}, func(file *record, _ store.Position) (store.Decision, error) {
		return store.Decision{Removed: file.Upload == upload, MarkerTTL: tombstoneTTL}, nil
	})
	return err
}

func (f *function) deleteChunks(ctx context.Context, upload string) error {
	if err := f.bucket.Purge(ctx, chunkKey(upload, "*"), math.MaxInt64-1); err != nil {
		return wire.Errorf(wire.Unavailable, "JetStream did not delete the file's chunks; try again").With("reason", wire.JetStreamUnavailable).Because(err)
	}
	return nil
}

// snapshot is a file's record at one revision.
type snapshot struct {
	*record
	digest   string
	revision uint64
}

// updateAt is like update, but does nothing if the record has changed since the snapshot.
func (f *function) updateAt(ctx context.Context, s snapshot, modify func(*record)) (snapshot, error) {
	modified := *s.record
	if modify(&modified); modified.equal(s.record) && !s.Discarded {
		return s, nil
	}
	result, err := f.records.Update(ctx, s.digest, store.Origin{}, func(file *record, revision uint64) (bool, error) {
		if revision != s.revision || !file.exists() {
			return false, nil
		}
		*file = modified
		return true, nil
	})
	if err == nil && result.Doc.Discarded {
		err = f.finishDiscard(ctx, s.digest, result.Doc.Upload)
	}
	if err != nil {
		return s, err
	}
	return snapshot{result.Doc, s.digest, result.Revision}, nil
}

// collect deletes the files that have been unused for a day.
func (f *function) collect(ctx context.Context) error {
	_, _, err := f.review(ctx)
	return err
}

// review records which files are in use, and deletes those that have been unused for a day. It reads
// the files before their holders, so it misses no use that an upload has announced. The result omits
// the files that have changed meanwhile, and skips unreadable ones.
func (f *function) review(ctx context.Context) (files []snapshot, used references.InUse, err error) {
	digests, err := f.digests(ctx)
	if err != nil || len(digests) == 0 {
		return nil, nil, err
	}
	all, err := parallel.Map(ctx, digests, func(ctx context.Context, digest string) (snapshot, error) {
		stored, err := f.records.View(ctx, digest)
		if err != nil && wire.AsError(err).Code == wire.CorruptRecord {
			f.log.Warn("cannot collect a file", "sha256", digest, "cause", err)
			return snapshot{record: &record{}}, nil
		}
		return snapshot{stored.Doc, digest, stored.Revision}, err
	})
	if err != nil {
		return nil, nil, err
	}
	now := f.bucket.Now()
	if used, err = f.holders.ScanForCollection(ctx); err != nil {
		return nil, nil, err
	}
	for _, before := range all {
		if before.Upload == "" {
			continue
		}
		want := *before.record
		if want.exists() {
			want.noteUse(used, before.digest, now)
		}
		after, updateErr := f.updateAt(ctx, before, func(file *record) { *file = want })
		if err = errors.Join(err, updateErr); updateErr != nil || !after.equal(&want) {
			continue
		}
		if files = append(files, after); after.Discarded {
			f.log.Info("unused file deleted", "sha256", after.digest, "size", after.Size)
		}
	}
	return files, used, err
}

// noteUse updates the record of a file that exists with the result of a scan.
func (r *record) noteUse(used references.InUse, digest string, now time.Time) {
	r.UnusedSince, r.Discarded = references.Age(r.UnusedSince, used.Holder(digest) != "", now)
	if use := used[digest]; use != nil {
		r.Used, r.Name = r.Complete, cmp.Or(r.Name, use.Path)
	}
}

// restartRetention keeps every restored file for another day, because the hives may run versions that
// the backup's records do not refer to.
func (f *function) restartRetention(ctx context.Context, _ string) error {
	digests, err := f.digests(ctx)
	until := f.bucket.Now().Add(references.Retention).UTC()
	for _, digest := range digests {
		if _, err := f.update(ctx, digest, func(file *record) { file.UnusedSince, file.KeptUntil = time.Time{}, until }); err != nil && wire.AsError(err).Code != wire.CorruptRecord {
			return err
		}
	}
	return err
}
