package file

import (
	"context"
	"errors"
	"math"
	"time"

	"muster/functions/internal/references"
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
		return file.Discarded != before.Discarded || !file.UnusedSince.Equal(before.UnusedSince), nil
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
	_, err := f.records.UpdateAlone(ctx, digest, store.Origin{}, func(file *record, _ store.Position) (store.Verdict, error) {
		return store.Verdict{Removed: file.Upload == upload, MarkerTTL: tombstoneTTL}, nil
	})
	return err
}

func (f *function) deleteChunks(ctx context.Context, upload string) error {
	if err := f.bucket.Purge(ctx, chunkKey(upload, "*"), math.MaxInt64-1); err != nil {
		return wire.Errorf(wire.Unavailable, "JetStream did not delete the file's chunks; try again").With("reason", wire.JetStreamUnavailable).Because(err)
	}
	return nil
}

// collect deletes the files that have been unused for a day.
func (f *function) collect(ctx context.Context) error {
	digests, err := f.digests(ctx)
	if err != nil || len(digests) == 0 {
		return err
	}
	now := f.bucket.Now()
	used, err := f.holders.ScanForCollection(ctx)
	if err != nil {
		return err
	}
	for _, digest := range digests {
		result, updateErr := f.update(ctx, digest, func(file *record) {
			file.UnusedSince, file.Discarded = references.Age(file.UnusedSince, used.Holder(digest) != "", now)
		})
		if err = errors.Join(err, updateErr); updateErr == nil && result.Doc.Discarded {
			f.log.Info("unused file deleted", "sha256", digest, "size", result.Doc.Size)
		}
	}
	return err
}

// restartRetention keeps every restored file for another day, because the hives may run versions that
// the backup's records do not refer to.
func (f *function) restartRetention(ctx context.Context, _ string) error {
	digests, err := f.digests(ctx)
	for _, digest := range digests {
		if _, err := f.update(ctx, digest, func(file *record) { file.UnusedSince = time.Time{} }); err != nil && wire.AsError(err).Code != wire.CorruptRecord {
			return err
		}
	}
	return err
}
