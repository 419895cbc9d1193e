package assets

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/wire"
)

// Digests remembers the SHA-256 of large files for as long as they are unchanged, so that a start does
// not have to read them. The zero value is ready for use.
//
// It is deliberately not saved: copies are not synced, so after a power loss they must be read again.
type Digests struct {
	mu    sync.Mutex
	known map[fileVersion]string
}

const maxDigests = 10_000

// fileVersion changes with each write to a file. A program can set mtime back, but not ctime.
type fileVersion struct {
	device, inode     uint64
	size              int64
	modified, changed unix.Timespec
}

func versionOf(s *unix.Stat_t) fileVersion {
	return fileVersion{uint64(s.Dev), s.Ino, s.Size, s.Mtim, s.Ctim} //nolint:unconvert // the types differ between systems
}

// backdate makes the next write to a new file change its version, even within the same tick of the file
// system's clock.
func backdate(name string) error {
	return os.Chtimes(name, time.Time{}, time.Now().Add(-2*time.Second))
}

func digestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// ofPath returns the digest of a regular file. It returns "" for anything else, including a symbolic link
// and a file that it cannot read.
func (d *Digests) ofPath(name string) string {
	var stat unix.Stat_t
	if unix.Lstat(name, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFREG {
		return ""
	}
	d.mu.Lock()
	digest := d.known[versionOf(&stat)]
	d.mu.Unlock()
	if digest != "" {
		return digest
	}
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // a running agent may just have made it a pipe
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // read-only file
	sum := sha256.New()
	if _, err := io.CopyN(sum, f, stat.Size); err != nil {
		return ""
	}
	digest = hex.EncodeToString(sum.Sum(nil))
	d.add(versionOf(&stat), digest)
	return digest
}

// remember records the digest of a file that the hive has just written or renamed.
func (d *Digests) remember(name, digest string) {
	var stat unix.Stat_t
	if unix.Lstat(name, &stat) == nil {
		d.add(versionOf(&stat), digest)
	}
}

func (d *Digests) add(v fileVersion, digest string) {
	if v.size <= wire.FileChunk {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.known == nil || len(d.known) >= maxDigests {
		d.known = map[fileVersion]string{}
	}
	d.known[v] = digest
}
