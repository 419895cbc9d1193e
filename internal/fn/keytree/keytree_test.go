package keytree

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// storedTree keeps its nodes encoded, as a bucket does.
type storedTree struct {
	t              *testing.T
	root           Node
	nodes          map[string][]byte
	loads, updates int
}

func (s *storedTree) load(_ context.Context, id string) (Node, error) {
	s.loads++
	if s.nodes[id] == nil {
		return Node{}, ErrDamaged
	}
	return Decode(s.nodes[id])
}

func (s *storedTree) apply(changes []Entry) {
	for len(changes) > 0 {
		s.updates++
		u, err := Apply(s.t.Context(), s.load, s.root, changes, fmt.Sprint(s.updates, "-"))
		if err != nil {
			s.t.Fatal(err)
		}

		for id, n := range u.Added {
			s.nodes[id] = n.Encode()
			if size(n.entries) > nodeBytes || len(n.children) > maxChildren {
				s.t.Fatalf("a node has %d bytes and %d children", size(n.entries), len(n.children))
			}
		}
		for _, id := range u.Obsolete {
			delete(s.nodes, id)
		}
		s.root, changes = u.Root, u.Rest
	}
}

func (s *storedTree) expect(want []string, changes []Entry, after string, limit int) {
	s.t.Helper()
	s.loads = 0
	got, err := Page(s.t.Context(), s.load, s.root, changes, after, limit)
	if err != nil || !slices.Equal(got, want) {
		s.t.Fatalf("after %.5q: %d keys that are not the %d expected ones: %v", after, len(got), len(want), err)
	}
}

func TestTreeEqualsASortedSet(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	padding := strings.Repeat("x", 700) // long keys make a deep tree
	tree := storedTree{t: t, nodes: map[string][]byte{}}
	model := map[string]bool{}

	var keys []string
	for round := range 24 {
		for range 400 {
			model[fmt.Sprintf("%05d%s", random.IntN(20_000), padding)] = true
		}
		for i, key := range keys {
			if random.IntN(50) == 0 || round%8 == 7 && i < len(keys)*3/4 {
				delete(model, key)
			}
		}
		current := slices.Sorted(maps.Keys(model))
		changes := Diff(keys, current)
		keys = current

		tree.expect(keys, changes, "", math.MaxInt)
		tree.apply(changes)
		tree.expect(keys, nil, "", math.MaxInt)
		if tree.loads != len(tree.nodes) || tree.root.Count() < len(keys) {
			t.Fatalf("%d of %d nodes are in use, and count %d of %d keys", tree.loads, len(tree.nodes), tree.root.Count(), len(keys))
		}

		i := random.IntN(len(keys) - 10)
		tree.expect(keys[i+1:i+11], nil, keys[i], 10)
		if tree.loads > 8 {
			t.Errorf("a page has read %d of %d nodes", tree.loads, len(tree.nodes))
		}
	}
}

func TestDecode_RefusesMalformedNodes(t *testing.T) {
	for _, text := range []string{"\n", "{}", "+\n", "+b\n+a\n", ">a id\n", ">a id x\n", ">b id 1\n>a id 1\n"} {
		if _, err := Decode([]byte(text)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
