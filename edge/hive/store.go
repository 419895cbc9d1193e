package hive

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/edge/hive/internal/plan"
	"muster/runtime/disk"
)

// cacheFile is the name of the file in the store that holds savedState.
const cacheFile = "declaration.json"

// localStore manages the hive's store. It locks the directory and caches the declaration there, so
// that the hive can start without NATS. Package runner manages the other files in the directory. A
// hive without a store has a nil localStore.
type localStore struct {
	savedState
	file    string
	lock    io.Closer
	log     *slog.Logger
	dirty   bool  // savedState must be written
	saveErr error // result of the last save
}

// savedState is the last declaration that the hive received, and the other state that the hive
// needs after a restart.
type savedState struct {
	Hive     string    `json:"hive"`
	Revision uint64    `json:"revision"` // KV revision of the declaration; 0 if there is none
	SeenAt   time.Time `json:"seen_at"`  // when the hive received the declaration
	Record   string    `json:"record"`   // the declaration, as JSON
	// StartedOffline holds the configs, by agent name, of the agents that were started from the
	// cached declaration before the hive could get the current one from NATS.
	StartedOffline map[string]string `json:"started_from_store,omitempty"`

	Address string                     `json:"address,omitzero"` // the hive's address, for a start without NATS
	Agents  map[string]plan.Checkpoint `json:"agents"`           // saved state of each agent; nil if an older release wrote the file
}

// envelope is the format of the file. The checksum detects corruption that leaves valid JSON.
type envelope struct {
	Sum      string         `json:"sha256"`
	Contents jsontext.Value `json:"kept"`
}

func checksum(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }

// openStore locks dir and loads its cache file. A damaged or unreadable file is logged and ignored;
// a file that belongs to a different hive is an error.
func openStore(dir, hive string, log *slog.Logger) (*localStore, error) {
	lock, err := disk.Lock(dir)
	if errors.Is(err, disk.ErrLocked) {
		return nil, fmt.Errorf("store %s is locked by another hive; stop that hive or choose another directory", dir)
	} else if err != nil {
		return nil, fmt.Errorf("lock store %s: %w", dir, err)
	}
	s := &localStore{savedState: savedState{Hive: hive}, file: filepath.Join(dir, cacheFile), lock: lock, log: log}
	switch state, err := readCacheFile(s.file); {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		log.Error("ignoring the cached declaration because its file is damaged", "file", s.file, "cause", err)
	case state.Hive != hive:
		return nil, errors.Join(fmt.Errorf("store %s belongs to hive %s, not %s; choose another directory, or remove %s to take over its agents",
			dir, state.Hive, hive, s.file), lock.Close())
	default:
		s.savedState = state
	}
	return s, nil
}

func readCacheFile(file string) (state savedState, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return state, err
	}
	var s envelope
	if json.Unmarshal(text, &s) != nil || s.Sum != checksum(s.Contents) {
		return state, errors.New("invalid JSON or checksum mismatch")
	}
	err = json.Unmarshal(s.Contents, &state)
	return state, err
}

// setDeclaration updates the declaration to save; revision 0 means that it was removed. It does
// nothing on a nil store.
func (s *localStore) setDeclaration(revision uint64, record []byte, now time.Time) {
	if s == nil {
		return
	}
	if revision == 0 {
		record = nil
	}
	s.Revision, s.Record, s.SeenAt, s.dirty = revision, string(record), now.UTC(), true
}

// save writes the cache file. A failure does not stop the hive. problemChanged is true if this save
// failed and the previous one succeeded, or the other way round.
func (s *localStore) save() (problemChanged bool) {
	text, err := json.Marshal(s.savedState)
	if err == nil {
		err = disk.Replace(s.file, fmt.Appendf(nil, "{\"sha256\":%q,\"kept\":%s}\n", checksum(text), text))
	}
	if err != nil && s.Revision == 0 { // even on a full disk, a removed declaration must not stay cached
		_ = os.Remove(s.file)
	}
	if problemChanged = (err == nil) != (s.saveErr == nil); problemChanged && err != nil {
		s.log.Error("cannot save the declaration to the store; will retry", "cause", err)
	} else if problemChanged {
		s.log.Info("the declaration was saved to the store again")
	}
	s.dirty, s.saveErr = false, err
	return problemChanged
}

// problem describes a failed save for the hive's status report, or returns "".
func (s *localStore) problem() string {
	if s == nil || s.saveErr == nil {
		return ""
	}
	return "cannot save the declaration to the store: " + plan.ErrorText(s.saveErr)
}
