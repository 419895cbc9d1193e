package runner

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"muster/internal/agentconfig"
)

// PruneSecrets deletes an agent's secrets that neither its processes nor one of specs need. It first
// erases all of the agent's secrets from its logs, because [Runner.Logs] can redact only those that it
// has. It must not overlap a [Runner.Apply] or a download for the same agent.
func (r *Runner) PruneSecrets(name string, specs ...agentconfig.Spec) error {
	a, cache := r.find(name), r.Assets(name)
	r.secretsMu.Lock()
	defer r.secretsMu.Unlock()
	return cache.PruneSecrets(a.current.Load() != nil, specs, func() error {
		if failed := a.failed.Load(); failed != nil {
			a.failed.CompareAndSwap(failed, &failedRun{cache.Redact(failed.text), failed.configHash, failed.exited})
		}
		a.output.rotate() // bounds the size of the log
		a.output.mu.Lock()
		defer a.output.mu.Unlock()
		if err := errors.Join(overwrite(a.output.file, cache.Mask), overwrite(a.output.file+rotatedSuffix, cache.Mask)); err != nil {
			return fmt.Errorf("erase secrets from the log: %w", err)
		}
		return nil
	})
}

// overwrite passes a log through mask, which must keep its length. It writes in place, so the agent can
// append meanwhile, and positions in the log stay valid.
func overwrite(file string, mask func([]byte) []byte) error {
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // each write is synced
	data, _ := extents(f, 0)
	for _, e := range data {
		text := make([]byte, e.end-e.start)
		n, err := f.ReadAt(text, e.start)
		if err != nil && !errors.Is(err, io.EOF) { // the agent may have truncated the log
			return err
		}
		if masked := mask(text[:n]); !bytes.Equal(masked, text[:n]) {
			if _, err := f.WriteAt(masked, e.start); err != nil {
				return err
			}
			if err := f.Sync(); err != nil { // or a power loss could undo this, but not the deletion
				return err
			}
		}
	}
	return nil
}
