package host

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"time"

	"muster/internal/ctxtime"
	"muster/runtime/backoff"
	"muster/runtime/store"
)

// This file gives each run of a handler its id, from which the ids of its actions are derived. Work that
// runs again after a restore gets the same id, so that other systems recognize its effects as repeats.
// Nobody may be able to predict an id: they could make the handler's sends look like repeats.

// seedKey holds a random text that is written once. Backups include it.
const seedKey = "_ids.seed"

// runID returns the id of a run that one of the function's own messages or timers has caused. Their ids
// are unpredictable already. Without a cause, the id is random.
func runID(cause string) string {
	if cause == "" {
		return rand.Text()
	}
	sum := sha256.Sum256([]byte(cause))
	return base32.StdEncoding.EncodeToString(sum[:])[:26]
}

// seededID is like runID, for a cause that others can predict: a trigger or a tick. The id is random until
// the seed is loaded.
func (h *host) seededID(cause string) string {
	if seed := h.seed.Load(); seed != nil {
		return runID(cause + *seed)
	}
	return rand.Text()
}

// loadSeed makes one attempt to read the seed, or to store the first one.
func (h *host) loadSeed(ctx context.Context) {
	if h.seed.Load() != nil {
		return
	}
	stored, err := store.Read(ctx, h.bucket, seedKey)
	if err == nil && stored.Absent() {
		// The write may lose a race or its acknowledgement, so only the next read counts.
		_ = h.write(ctx, following(stored, replacement(seedKey, []byte(rand.Text()))))
		stored, err = store.Read(ctx, h.bucket, seedKey)
	}
	if err == nil && !stored.Absent() {
		h.seed.Store(new(string(stored.Value)))
	}
}

// awaitSeed repeats loadSeed until it succeeds. The other checks report an outage or a full bucket.
func (h *host) awaitSeed(ctx context.Context) {
	for failures := 0; h.seed.Load() == nil && ctxtime.Sleep(ctx, backoff.After(failures, pollInterval, 30*time.Second)); failures++ {
		h.loadSeed(ctx)
	}
}
