package keytree

import (
	"context"
	"slices"
	"strconv"
)

const (
	nodeBytes   = 32 << 10 // of the entries in one node
	maxChildren = 16
	// updateBytes limits the changes of one Update, and so keeps it within one atomic write.
	updateBytes = 2 * nodeBytes
)

// Update is the next version of a tree.
type Update struct {
	Root     Node
	Added    map[string]Node // by id; they must be stored no later than Root
	Obsolete []string        // the ids of the nodes that Root no longer needs
	Rest     []Entry         // the changes that are left for the next update
}

// Apply applies the first of the sorted changes. The ids of new nodes begin with idPrefix, which must
// be unique.
func Apply(ctx context.Context, load Load, root Node, changes []Entry, idPrefix string) (Update, error) {
	taken := fitting(changes, updateBytes)
	u := updater{Update: Update{Added: map[string]Node{}, Rest: changes[taken:]}, load: load, idPrefix: idPrefix}

	root, err := u.insert(ctx, root, changes[:taken])
	if err != nil {
		return Update{}, err
	}
	if parts := split(root, ""); len(parts) > 1 {
		root = Node{children: parts}
	}

	u.assignIDs(root)
	u.Root = root
	return u.Update, nil
}

// Diff returns the changes that turn one sorted list of keys into another.
func Diff(old, current []string) []Entry {
	missing := func(keys, from []string, removed bool) (entries []Entry) {
		for _, key := range keys {
			if _, found := slices.BinarySearch(from, key); !found {
				entries = append(entries, Entry{Key: key, Removed: removed})
			}
		}
		return entries
	}
	return merge(missing(old, current, true), missing(current, old, false))
}

type updater struct {
	Update
	load     Load
	idPrefix string
}

// insert returns a copy of n with the changes. It may have to be split.
func (u *updater) insert(ctx context.Context, n Node, changes []Entry) (Node, error) {
	n = Node{entries: merge(n.entries, changes), children: slices.Clone(n.children)}
	for len(n.children) > 0 && size(n.entries) > nodeBytes {
		if err := u.pushDown(ctx, &n, n.busiestChild()); err != nil {
			return Node{}, err
		}
	}

	if len(n.children) == 0 {
		n.entries = slices.DeleteFunc(n.entries, func(e Entry) bool { return e.Removed })
	}
	return n, nil
}

// busiestChild returns the child for which n buffers the most bytes.
func (n Node) busiestChild() int {
	var busiest, most int
	for i := range n.children {
		from, to := n.share(n.entries, i)
		if bytes := size(n.entries[from:to]); bytes > most {
			busiest, most = i, bytes
		}
	}
	return busiest
}

// pushDown moves the entries that n buffers for its child i into that child.
func (u *updater) pushDown(ctx context.Context, n *Node, i int) error {
	c := n.children[i]
	if c.node == nil {
		stored, err := u.load(ctx, c.id)
		if err != nil {
			return err
		}
		c.node = &stored
	}

	from, to := n.share(n.entries, i)
	changed, err := u.insert(ctx, *c.node, n.entries[from:to])
	if err != nil {
		return err
	}
	n.entries = slices.Delete(n.entries, from, to)
	if slices.Equal(changed.entries, c.node.entries) && slices.Equal(changed.children, c.node.children) {
		return nil
	}

	if c.id != "" {
		u.Obsolete = append(u.Obsolete, c.id)
	}
	if i == 0 { // it may have keys below c.from
		c.from = ""
	}
	n.children = slices.Replace(n.children, i, i+1, split(changed, c.from)...)
	return nil
}

// split halves n, whose keys begin at from, until each part fits in a node. An empty node has no parts.
func split(n Node, from string) []child {
	var left, right Node
	var middle string
	switch {
	case len(n.children) > maxChildren:
		half := len(n.children) / 2
		left.children, right.children = n.children[:half], n.children[half:]
		middle = right.children[0].from
	case size(n.entries) > nodeBytes:
		middle = n.entries[len(n.entries)/2].Key
	case n.Count() == 0:
		return nil
	default:
		return []child{{from: from, count: n.Count(), node: &n}}
	}

	i, _ := search(n.entries, middle)
	left.entries, right.entries = n.entries[:i], n.entries[i:]
	return append(split(left, from), split(right, middle)...)
}

// assignIDs moves the changed nodes below n to u.Added.
func (u *updater) assignIDs(n Node) {
	for i := range n.children {
		c := &n.children[i]
		if c.node == nil {
			continue
		}

		u.assignIDs(*c.node)
		c.id = u.idPrefix + strconv.Itoa(len(u.Added))
		u.Added[c.id] = *c.node
		c.node = nil
	}
}

// size returns the length of the encoded entries.
func size(entries []Entry) (bytes int) {
	for _, e := range entries {
		bytes += len(e.Key) + len("+\n")
	}
	return bytes
}

// fitting returns how many of the first entries fit in the given bytes.
func fitting(entries []Entry, bytes int) int {
	for i := range entries {
		bytes -= size(entries[i : i+1])
		if bytes < 0 {
			return i
		}
	}
	return len(entries)
}
