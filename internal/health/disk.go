package health

import (
	"fmt"
	"strings"
)

// Disk is the state of the file system that holds the store of a node of `muster server`.
type Disk struct {
	Node       string `json:"node"` // the name of the node's NATS server
	Path       string `json:"path"`
	Size       int64  `json:"size"`                 // in bytes; 0 if the file system reports none
	Free       int64  `json:"free"`                 // in bytes
	Inodes     uint64 `json:"inodes,omitzero"`      // 0 if the file system has no fixed number
	FreeInodes uint64 `json:"free_inodes,omitzero"` // valid only if Inodes is not 0
	Failure    string `json:"failure,omitzero"`     // why the node stores nothing; "" if it does
}

// A disk is nearly full below a tenth of its size, within these bounds. Other programs share the
// disk, so a share alone would warn of a large one that has room for years.
const (
	minLowSpace = 16 << 20
	maxLowSpace = 5 << 30
	lowInodes   = 1000
)

// NearlyFull reports whether an operator should free space or inodes.
func (d Disk) NearlyFull() bool {
	return d.Size > 0 && d.Free < min(max(d.Size/10, minLowSpace), maxLowSpace) || d.lacksInodes()
}

func (d Disk) lacksInodes() bool { return d.Inodes > 0 && d.FreeInodes < lowInodes }

// Room names the disk and what is left on it.
func (d Disk) Room() string {
	if d.Size == 0 {
		return d.Path + " has an unknown amount of free space"
	}
	text := fmt.Sprintf("%s has %s of %s free", d.Path, FormatBytes(d.Free), FormatBytes(d.Size))
	if d.lacksInodes() {
		text += fmt.Sprintf(", and %d inodes", d.FreeInodes)
	}
	return text
}

// Problem describes the Failure, and what to do about it.
func (d Disk) Problem() string {
	return d.Room() + ": " + d.Failure + "; free or repair the disk, and delete nothing in the store. The node then exits, so that its unit restarts it"
}

// FormatBytes formats a size with a binary unit.
func FormatBytes(bytes int64) string {
	n, units := float64(bytes), []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	for n >= 1000 {
		n, units = n/1024, units[1:]
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", n), ".0") + " " + units[0]
}
