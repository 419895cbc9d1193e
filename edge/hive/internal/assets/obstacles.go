package assets

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"muster/internal/agentconfig"
)

// This file deals with what an agent has left in the way of a file: its own data at the file's
// path, a parent that is not a directory, and directories that the hive may not write to.

// move records that a file or directory of the agent was moved aside.
type move struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// blockedParent returns the parent of name that exists but is not a directory, or "". A symbolic
// link to a directory counts as one, unless it leads out of the agent's directory. blockedParent
// unlocks the parents before that one.
func (in *installation) blockedParent(name string) string {
	for i, c := range name {
		if c != '/' {
			continue
		}
		if _, err := in.root.Lstat(name[:i]); err != nil {
			return ""
		}
		info, err := in.root.Stat(name[:i])
		if err != nil || !info.IsDir() {
			return name[:i]
		}
		in.unlock(name[:i], info)
	}
	return ""
}

// unlock makes a directory accessible to the hive. If it was read-only, its mode is restored after
// the installation. A failure surfaces when the directory is used.
func (in *installation) unlock(name string, info fs.FileInfo) {
	if !info.IsDir() || info.Mode()&0o700 == 0o700 || os.Chmod(in.abs(name), info.Mode()|0o700) != nil {
		return
	}
	if dir, err := os.Open(in.abs(name)); err == nil { // it may be moved in the meantime
		in.relock = append(in.relock, func() { _, _ = dir.Chmod(info.Mode()|0o500), dir.Close() })
	}
}

// moveAside renames what is at name, to make room for a file. The new name is at the top of the agent's
// directory, where no pattern such as conf.d/* finds it, and no config can place a file. A rename needs
// no space, so this works on a full disk.
func (in *installation) moveAside(name, file string) error {
	for base := fmt.Sprintf("%.50s", path.Base(name)); ; {
		in.numbers[base]++
		to := fmt.Sprintf("%smoved-%d-%s", agentconfig.ReservedPrefix, in.numbers[base], base)
		if _, err := in.root.Lstat(to); err == nil {
			continue
		}
		if err := in.rename(name, to); err != nil {
			return err
		}
		in.Moved = append(in.Moved, move{name, to})
		in.notef("moved %s to %s in the agent's directory, because it was in the way of the file %s", name, to, file)
		return nil
	}
}

// moveBack returns what was moved aside to its path, if that is vacant and not needed. After
// a rollback, the old version thus finds its data.
func (in *installation) moveBack(needed map[string]bool) {
	for i, m := range slices.Backward(in.Moved) { // the latest first
		info, err := in.root.Lstat(m.To)
		if errors.Is(err, fs.ErrNotExist) { // the operator has dealt with it
			in.Moved = slices.Delete(in.Moved, i, i+1)
		}
		if err != nil || in.blockedParent(m.From) != "" || wouldBlock(m.From, info.IsDir(), needed) {
			continue
		}
		if _, err := in.root.Lstat(m.From); errors.Is(err, fs.ErrNotExist) && in.root.MkdirAll(path.Dir(m.From), 0o700) == nil && in.rename(m.To, m.From) == nil {
			in.Moved = slices.Delete(in.Moved, i, i+1)
			in.notef("moved %s back to %s", m.To, m.From)
		}
	}
}

// wouldBlock reports whether a file or directory at name would be in the way of one of [neededPaths].
func wouldBlock(name string, isDir bool, needed map[string]bool) bool {
	for ; name != "."; name, isDir = path.Dir(name), true {
		if needsDir, isNeeded := needed[name]; isNeeded && (!needsDir || !isDir) {
			return true
		}
	}
	return false
}

func isBelow(name, dir string) bool {
	return len(name) > len(dir) && name[len(dir)] == '/' && strings.HasPrefix(name, dir)
}

func (in *installation) rename(from, to string) error {
	if info, err := in.root.Lstat(from); err == nil {
		in.unlock(from, info) // a directory's entry ".." changes
	}
	return in.root.Rename(from, to)
}
