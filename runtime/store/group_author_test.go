package store

import (
	"context"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync"
	"testing"

	"muster/wire"
)

// Concurrent requests share a write only with requests of the same user, and each revision names
// that user.
func TestGroups_HaveOneAuthor(t *testing.T) {
	log := NewMemory("b")
	s := New(log, countCodec, Config{EventType: "t"})
	held, hold := make(chan struct{}), make(chan struct{})
	var once sync.Once
	log.Fault(func(op, _ string) error {
		if op == "write" {
			once.Do(func() { close(held); <-hold })
		}
		return nil
	})
	var all sync.WaitGroup
	ask := func(by, id string) {
		all.Go(func() {
			if _, err := s.Update(context.Background(), "k", Origin{By: by, RequestID: id}, func(d map[string]int, _ uint64) (bool, error) {
				d[by]++
				return true, nil
			}); err != nil {
				t.Error(err)
			}
		})
	}
	ask("first", "r")
	<-held
	for i := range 50 {
		ask("alice", fmt.Sprint("a", i))
		ask("bob", "")
	}
	for waiting := 0; waiting < 100; goruntime.Gosched() {
		s.mu.Lock()
		l := s.queues["k"]
		s.mu.Unlock()
		l.mu.Lock()
		waiting = len(l.waiting)
		l.mu.Unlock()
	}
	close(hold)
	all.Wait()
	before := map[string]int{}
	revisions := 0
	for rev := (Revision{}); ; revisions++ {
		next, err := log.After(context.Background(), "k", rev.Revision)
		if err != nil {
			t.Fatal(err)
		}
		if next.Revision == 0 {
			break
		}
		rev = next
		by := rev.First(wire.HeaderCEAuthID)
		now, err := countCodec.Decode(rev.Value)
		if err != nil {
			t.Fatal(err)
		}
		for user, n := range now {
			if n != before[user] && user != by {
				t.Errorf("revision %d is by %s and has a change of %s", rev.Revision, by, user)
			}
		}
		if ids := strings.Split(rev.First(wire.HeaderCERequestIDs), ","); now[by]-before[by] > 1 && by == "alice" && len(ids) != min(now[by]-before[by], wire.RequestIDsMax) {
			t.Errorf("revision %d carries %d requests and names %d", rev.Revision, now[by]-before[by], len(ids))
		}
		before = now
	}
	if before["alice"] != 50 || before["bob"] != 50 || revisions != 3 {
		t.Errorf("%v in %d revisions", before, revisions)
	}
}
