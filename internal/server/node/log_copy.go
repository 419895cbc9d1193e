package node

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"muster/internal/server/users"
	"muster/runtime/disk"
)

// logCopy is the node's own copy of the users log, from which it authenticates while the cluster
// has no quorum. The file has one line for each entry: a checksum, a space and the JSON.
type logCopy struct {
	file    *os.File
	size    int64  // bytes in the file that are valid and synced
	unsaved []byte // the lines that follow
}

// openLogCopy opens or creates the copy, and passes its changes to apply. It discards the lines
// from the first damaged one on, which a crash can leave; the node reads them from the log again.
func openLogCopy(path string, apply func(users.Change)) (c *logCopy, entries uint64, err error) {
	c = &logCopy{}
	if c.file, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, 0, err
	}
	for lines := bufio.NewReader(c.file); err == nil; entries++ {
		var line []byte
		var change users.Change
		line, err = lines.ReadBytes('\n')
		_, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		if err != nil || !bytes.Equal(line, appendLine(nil, text)) || json.Unmarshal(text, &change) != nil {
			break
		}
		apply(change)
		c.size += int64(len(line))
	}
	if err == nil || errors.Is(err, io.EOF) {
		err = errors.Join(c.file.Truncate(c.size), disk.Sync(filepath.Dir(path)))
	}
	if err != nil {
		return nil, 0, errors.Join(err, c.file.Close())
	}
	return c, entries, nil
}

func appendLine(b, entry []byte) []byte {
	return fmt.Appendf(b, "%08x %s\n", crc32.ChecksumIEEE(entry), entry)
}

// add queues an entry, which must be JSON on one line, for save.
func (c *logCopy) add(entry []byte) { c.unsaved = appendLine(c.unsaved, entry) }

// save writes and syncs the queued entries. After a failure they stay queued.
func (c *logCopy) save() error {
	if len(c.unsaved) == 0 {
		return nil
	}
	_, err := c.file.WriteAt(c.unsaved, c.size)
	if err = errors.Join(err, c.file.Sync()); err != nil {
		return fmt.Errorf("save the users: %w", err)
	}
	c.size, c.unsaved = c.size+int64(len(c.unsaved)), nil
	return nil
}
