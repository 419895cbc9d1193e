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

	"muster/runtime/disk"
)

const keptFile = "declaration.json"

// folder is the hive's store, but for what the runner has there.
type folder struct {
	kept
	file    string
	lock    io.Closer
	log     *slog.Logger
	unsaved bool
	failed  error // the last save
}

// kept is the last declaration that was seen.
type kept struct {
	Hive     string            `json:"hive"`
	Revision uint64            `json:"revision"` // 0: none
	SeenAt   time.Time         `json:"seen_at"`
	Record   string            `json:"record"`
	Borrowed map[string]string `json:"started_from_store,omitempty"`

	Address string                `json:"address,omitzero"` // the hive's, for an offline start
	Agents  map[string]checkpoint `json:"agents"`           // nil in the store of an older release
}

// sealed is the file: damage that leaves it JSON must not be run either.
type sealed struct {
	Sum  string         `json:"sha256"`
	Kept jsontext.Value `json:"kept"`
}

func sumOf(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }

func openFolder(dir, hive string, log *slog.Logger) (*folder, error) {
	lock, err := disk.Lock(dir)
	if errors.Is(err, disk.ErrLocked) {
		return nil, fmt.Errorf("store %s is locked: another hive uses it; stop that one, or choose another folder", dir)
	} else if err != nil {
		return nil, fmt.Errorf("lock store %s: %w", dir, err)
	}
	f := &folder{kept: kept{Hive: hive}, file: filepath.Join(dir, keptFile), lock: lock, log: log}
	switch k, err := load(f.file); {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		log.Error("the kept declaration is damaged and counts as none", "file", f.file, "cause", err)
	case k.Hive != hive:
		return nil, errors.Join(fmt.Errorf("store %s is that of hive %s, not of %s; choose another folder, or remove %s to take its agents over",
			dir, k.Hive, hive, f.file), lock.Close())
	default:
		f.kept = k
	}
	return f, nil
}

func load(file string) (k kept, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return k, err
	}
	var s sealed
	if json.Unmarshal(text, &s) != nil || s.Sum != sumOf(s.Kept) {
		return k, errors.New("it is not as it was written")
	}
	err = json.Unmarshal(s.Kept, &k)
	return k, err
}

// take takes a declaration to keep, revision 0 for its removal.
func (f *folder) take(revision uint64, record []byte, now time.Time) {
	if f != nil {
		f.Revision, f.Record, f.SeenAt, f.unsaved = revision, string(record), now.UTC(), true
	}
}

// save writes what is to be kept, and tells whether that begins or ends a problem. The hive goes on either way.
func (f *folder) save() (news bool) {
	text, err := json.Marshal(f.kept)
	if err == nil {
		err = disk.Replace(f.file, fmt.Appendf(nil, "{\"sha256\":%q,\"kept\":%s}\n", sumOf(text), text))
	}
	if err != nil && f.Revision == 0 { // to forget takes no room
		_ = os.Remove(f.file)
	}
	if news = (err == nil) != (f.failed == nil); news && err != nil {
		f.log.Error("cannot keep the declaration; it will be tried again", "cause", err)
	} else if news {
		f.log.Info("the declaration is kept again")
	}
	f.unsaved, f.failed = false, err
	return news
}

func (f *folder) problem() string {
	if f == nil || f.failed == nil {
		return ""
	}
	return "cannot keep the declaration: " + textOf(f.failed)
}
