// Package keytree is a sorted set of keys that is stored as small, immutable nodes. It does no I/O of its
// own. Read it with [Page], and change it with [Apply].
//
// It is a B-tree with buffers (a Bε-tree). A change waits in an inner node until that is full, and then
// moves down together with the others for the same child. Keys in random order would otherwise
// rewrite one leaf each.
package keytree

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Entry adds a key to the set, or removes it. A key is not empty, and has no white space.
type Entry struct {
	Key     string
	Removed bool
}

// Node is a part of a tree. The zero value is the root of an empty one.
type Node struct {
	entries  []Entry // sorted; they override those of the children
	children []child // sorted
}

// child refers to the node for the keys from one key up to that of the next child. The first child also
// has all lower keys.
type child struct {
	from  string
	id    string
	count int   // see [Node.Count]
	node  *Node // only during Apply, for a node that has changed and has no id yet
}

// Load returns the stored node that has an id.
type Load func(ctx context.Context, id string) (Node, error)

// Count returns the number of entries in and below n, which is at least the number of keys.
func (n Node) Count() int {
	count := len(n.entries)
	for _, c := range n.children {
		count += c.count
	}
	return count
}

// share returns the range of the sorted entries that belongs to the child i.
func (n Node) share(entries []Entry, i int) (from, to int) {
	to = len(entries)
	if i > 0 {
		from, _ = search(entries, n.children[i].from)
	}
	if i+1 < len(n.children) {
		to, _ = search(entries, n.children[i+1].from)
	}
	return from, to
}

func search(entries []Entry, key string) (int, bool) {
	return slices.BinarySearchFunc(entries, key, func(e Entry, key string) int { return strings.Compare(e.Key, key) })
}

// merge combines two sorted lists in a new one. For a key that is in both, newer wins.
func merge(older, newer []Entry) []Entry {
	all := make([]Entry, 0, len(older)+len(newer))
	for _, e := range newer {
		i, found := search(older, e.Key)
		all = append(all, older[:i]...)
		all = append(all, e)
		if found {
			i++
		}
		older = older[i:]
	}
	return append(all, older...)
}

// Encode returns a line ">FROM ID COUNT" for each child, and "+KEY" or "-KEY" for each entry.
func (n Node) Encode() []byte {
	var text []byte
	for _, c := range n.children {
		text = fmt.Appendf(text, ">%s %s %d\n", c.from, c.id, c.count)
	}

	for _, e := range n.entries {
		sign := byte('+')
		if e.Removed {
			sign = '-'
		}
		text = append(text, sign)
		text = append(text, e.Key...)
		text = append(text, '\n')
	}
	return text
}

// ErrDamaged means that a node of a tree is missing or malformed.
var ErrDamaged = errors.New("a node of the key index is missing or malformed")

// Decode reverses [Node.Encode].
func Decode(value []byte) (Node, error) {
	text := string(value)
	n := Node{entries: make([]Entry, 0, strings.Count(text, "\n"))}

	var lastKey, lastFrom string
	for line := range strings.Lines(text) {
		kind, rest := line[0], strings.TrimSuffix(line[1:], "\n")
		if (kind == '+' || kind == '-') && rest > lastKey {
			n.entries = append(n.entries, Entry{Key: rest, Removed: kind == '-'})
			lastKey = rest
			continue
		}

		fields := strings.Split(rest, " ")
		if kind != '>' || len(fields) != 3 || fields[0] < lastFrom {
			return Node{}, ErrDamaged
		}
		count, err := strconv.Atoi(fields[2])
		if err != nil {
			return Node{}, ErrDamaged
		}
		n.children = append(n.children, child{from: fields[0], id: fields[1], count: count})
		lastFrom = fields[0]
	}
	return n, nil
}

// Page returns the first keys above after, up to limit, as if the sorted changes had been applied.
func Page(ctx context.Context, load Load, root Node, changes []Entry, after string, limit int) ([]string, error) {
	entries := merge(root.entries, changes)

	var keys []string
	if len(root.children) == 0 {
		for _, e := range entries {
			if len(keys) < limit && e.Key > after && !e.Removed {
				keys = append(keys, e.Key)
			}
		}
		return keys, nil
	}

	for i := 0; i < len(root.children) && len(keys) < limit; i++ {
		if i+1 < len(root.children) && root.children[i+1].from <= after {
			continue
		}
		node, err := load(ctx, root.children[i].id)
		if err != nil {
			return nil, err
		}

		from, to := root.share(entries, i)
		more, err := Page(ctx, load, node, entries[from:to], after, limit-len(keys))
		if err != nil {
			return nil, err
		}
		keys = append(keys, more...)
	}
	return keys, nil
}
