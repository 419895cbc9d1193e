package store

import (
	"sync"
	"testing"
)

// decision is one change of a group, through DecideThen.
type decision = func(doc map[string]int) (Decision, error)

// commitGroup queues decisions behind a held write, so that they form one group. It returns their results.
func commitGroup(t *testing.T, log *Memory, decisions ...decision) []Result[map[string]int] {
	s := New(log, countCodec, Config{})
	held, release := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(held); <-release })
	log.Fault(func(op, _ string) error {
		if op == "write" {
			hold()
		}
		return nil
	})
	results := make([]Result[map[string]int], len(decisions)+1)
	var pending sync.WaitGroup
	for i, decide := range append([]decision{increment("first")}, decisions...) {
		pending.Add(1)
		s.DecideThen(t.Context(), "k", Origin{}, func(doc map[string]int, _ Position) (Decision, error) { return decide(doc) },
			func(r Result[map[string]int], _ error) { results[i] = r; pending.Done() })
		<-held
	}
	close(release)
	pending.Wait()
	return results[1:]
}

func increment(name string, with ...Entry) decision {
	return func(doc map[string]int) (Decision, error) {
		doc[name]++
		return Decision{Changed: true, With: with}, nil
	}
}

func deleteDoc(doc map[string]int) (Decision, error) {
	clear(doc)
	return Decision{Changed: true, Removed: true}, nil
}

func TestDecideThen_GroupEqualsItsChangesInOrder(t *testing.T) {
	side := func(value string) Entry { return Entry{Key: "side", Value: []byte(value), Unconditional: true} }
	rejected := func(map[string]int) (Decision, error) {
		return Decision{Changed: true, With: []Entry{side("rejected")}}, errRequestIDReused()
	}
	for name, c := range map[string]struct {
		group     []decision
		doc, side string
	}{
		"the last write of a key wins": {[]decision{increment("a", side("1")), increment("a", side("2")), rejected}, `"a a first"`, "2"},
		"deleted last":                 {[]decision{increment("a", side("1")), deleteDoc}, "", "1"},
		"deleted and created again":    {[]decision{deleteDoc, increment("a")}, `"a"`, ""},
	} {
		log := NewMemory("b")
		results := commitGroup(t, log, c.group...)
		doc, _ := log.Last(t.Context(), "k")
		other, _ := log.Last(t.Context(), "side")
		if string(doc.Value) != c.doc || doc.Absent() != (c.doc == "") || string(other.Value) != c.side || results[0].Revision != results[1].Revision {
			t.Errorf("%s: stored %q and %q; the results are %+v", name, doc.Value, other.Value, results)
		}
	}
}
