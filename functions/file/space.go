package file

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"muster/functions/internal/references"
	"muster/wire"
)

// This file keeps all files within their share of the storage, and deletes unused ones early to make
// room for an upload.

const (
	// Files may use storagePercent of the storage, so that records and events always have space.
	storagePercent = 40
	// defaultCapacity applies if NATS does not reveal its storage limit.
	defaultCapacity = 10 << 30
	// uploadGrace is how long a file that no config has used yet is safe from eviction. Its upload
	// may be in progress, or a config may be about to refer to it.
	uploadGrace = time.Hour
	// A release uploads its files while those of the release before are in use. An upload therefore
	// collects, for at most noticeTimeout, to record that use. Below 1/noticeShare of the limit, a
	// file is not worth that.
	noticeTimeout = time.Second
	noticeShare   = 1000
)

// makeRoom fails unless size more bytes fit within the limit for all files. It deletes nothing if
// that would not be enough.
func (f *function) makeRoom(ctx context.Context, size int64, isNew bool) error {
	capacity, err := f.bucket.Capacity(ctx)
	if err != nil {
		return err
	}
	extent, err := f.bucket.Extent(ctx, false)
	if err != nil {
		return err
	}
	used, limit := int64(extent.Bytes), cmp.Or(capacity, defaultCapacity)/100*storagePercent //nolint:gosec // no stream has 2^63 bytes
	if used+size <= limit {
		if isNew && used > 0 && size >= limit/noticeShare {
			ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
			defer cancel()
			_ = f.collect(ctx) // the upload does not depend on it
		}
		return nil
	}
	files, holders, err := f.review(ctx)
	if err != nil {
		return err
	}
	for _, file := range files {
		if file.Discarded { // by the review, because it had expired
			used -= file.Received
		}
	}
	victims, remaining := chooseVictims(files, used+size-limit, f.bucket.Now())
	if remaining > 0 {
		return wire.Errorf(wire.TooLarge, "files use %d MiB, and %d MiB more would exceed their limit of %d MiB, which is %d%% of the storage; raise --max-file-store to %dMB or more%s",
			used>>20, size>>20, limit>>20, storagePercent, (limit+remaining)/storagePercent*100>>20+2, alternative(files, holders, remaining, f.bucket.Now())).
			With("size", used+size).With("limit", limit)
	}
	for _, victim := range victims {
		result, err := f.updateAt(ctx, victim, func(file *record) { file.Discarded = true })
		if err != nil {
			return err
		} else if result.exists() {
			return wire.Errorf(wire.Contended, "file %.12s changed while it was being deleted to make room; try again", victim.digest)
		}
		f.log.Info("unused file deleted to make room", "sha256", victim.digest, "size", victim.Size)
	}
	return nil
}

// isEvictable reports whether a file that has just been reviewed may be deleted to make room.
func (r *record) isEvictable(now time.Time) bool {
	return r.isUnused(now) && (r.Used || now.Sub(r.UnusedSince) >= uploadGrace)
}

func (r *record) isUnused(now time.Time) bool {
	return r.exists() && !r.UnusedSince.IsZero() && now.After(r.KeptUntil)
}

// chooseVictims returns the longest unused files that free the wanted bytes. remaining is positive if
// all evictable files are not enough.
func chooseVictims(files []snapshot, wanted int64, now time.Time) (victims []snapshot, remaining int64) {
	for _, file := range slices.SortedStableFunc(slices.Values(files), func(a, b snapshot) int { return a.UnusedSince.Compare(b.UnusedSince) }) {
		if wanted > 0 && file.isEvictable(now) {
			victims, wanted = append(victims, file), wanted-file.Received
		}
	}
	return victims, wanted
}

// alternative advises the next file to remove by hand, if removing files that nothing runs can free
// the wanted bytes. The result continues a sentence.
func alternative(files []snapshot, holders references.InUse, wanted int64, now time.Time) string {
	var unused, kept string
	oldest := 0
	for _, file := range files {
		switch use := holders[file.digest]; {
		case file.isUnused(now) && !file.isEvictable(now):
			unused = ", or remove a recent upload that no config uses yet, if none is going to: muster file remove " + file.digest
		case use == nil || use.App == "" || holders[references.Everything] != nil || !now.After(file.KeptUntil):
			continue
		case kept == "" || use.Version < oldest:
			oldest, kept = use.Version, fmt.Sprintf(", or give up the rollback of app %s to version %d: muster file remove --force %s", use.App, use.Version, file.digest)
		}
		wanted -= file.Received
	}
	if wanted > 0 {
		return ". To see what keeps each file, run: muster file list"
	}
	return cmp.Or(unused, kept)
}
