package sparse

import (
	"os"

	"golang.org/x/sys/unix"
)

// Whence values for Seek that move to the next data or the next hole.
const SeekData, SeekHole = unix.SEEK_DATA, unix.SEEK_HOLE

// PunchHole frees the disk space of the first size bytes of f, without changing its length.
// It does nothing if the file system does not support holes.
func PunchHole(f *os.File, size int64) {
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, size)
}
