package acceptance

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/runtime/natstest"
	"muster/wire"
)

// changes are made one after the other, and are to be events.
type changes struct {
	*bus
	asked   int
	repeats bool  // the server may take again what a bucket held before
	gone    []int // the first and the last of those that nobody knows any more
}

// forget says that the last n changes are lost with all that knew of them.
func (c *changes) forget(n int) { c.gone = []int{c.asked - n + 1, c.asked} }

// make makes n changes spread over some hives, each with an id of its own.
func (c *changes) make(n, hives int) {
	c.t.Helper()
	for range n {
		c.asked++
		id := fmt.Sprintf("r%d", c.asked)
		natstest.Eventually(c.t, startLimit, "change "+id+" is made", func() bool {
			a, err := try(c.nc, 5*time.Second, fmt.Sprintf("muster.declare.set.h%d.a%d", c.asked%hives, c.asked), state("up"), "Muster-Request-Id", id)
			return err == nil && a.failure == nil
		})
	}
}

// events are all that are kept, by their requests.
func (c *changes) events() map[string]int {
	c.t.Helper()
	all := map[string]int{}
	for _, m := range c.all(wire.StreamEvents) {
		all[m.Header.Get("ce-requestid")]++
	}
	return all
}

// carried is how many changes the events of a key tell of.
func (c *changes) carried(subject string) (n int) {
	c.t.Helper()
	for _, m := range c.all(wire.StreamEvents) {
		if m.Subject == subject {
			many, _ := strconv.Atoi(m.Header.Get("ce-changes"))
			n += max(many, 1)
		}
	}
	return n
}

// once waits until every change is an event, and fails if one is several.
func (c *changes) once() {
	c.t.Helper()
	var heard map[string]int
	missing := func() (ids []string) {
		heard = c.events()
		for i := 1; i <= c.asked; i++ {
			if c.gone != nil && i >= c.gone[0] && i <= c.gone[1] {
				continue
			}
			if id := fmt.Sprintf("r%d", i); heard[id] == 0 {
				ids = append(ids, id)
			}
		}
		return ids
	}
	for end := time.Now().Add(2 * startLimit); len(missing()) > 0 && time.Now().Before(end); {
		<-time.After(500 * time.Millisecond)
	}
	if ids := missing(); len(ids) > 0 {
		c.t.Errorf("%d of %d changes are no events: %v", len(ids), c.asked, ids)
	}
	for i := 1; i <= c.asked; i++ {
		if id := fmt.Sprintf("r%d", i); heard[id] > 1 && !c.repeats {
			c.t.Errorf("%s is %d events", id, heard[id])
		}
	}
}

// unreaders lets the program do what users of older releases may: all but read events.
func unreaders() natstest.Option {
	return natstest.With(func(o *server.Options) {
		o.Users = users()
		o.NoAuthUser = o.Users[0].Username
		p := o.Users[1].Permissions.Publish
		p.Allow = slices.DeleteFunc(p.Allow, func(s string) bool { return s == wire.APIMessageGet(wire.StreamEvents) })
	})
}

// Hives go on past what their buckets keep unread, on every release, whoever serves.
func TestEventsOfManyChanges(t *testing.T) {
	for name, options := range map[string][]natstest.Option{"who may read events": nil, "who may not": {unreaders()}} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := natstest.StartOne(t, options...)
				serveProcess(t, s.URL(), "declare")
				c := &changes{bus: busOf(t, s.URL())}
				c.make(150, 1) // more than a key may be ahead of its events
				c.once()
			})
		})
	}
}

// lostSeconds stops the server and starts it again with the stores of some streams as they were when before was called.
type lostSeconds struct {
	t      *testing.T
	server *natstest.Node
	dir    string
}

func (l *lostSeconds) store(stream string) string {
	return filepath.Join(l.server.Store(), "jetstream", "$G", "streams", stream)
}

func (l *lostSeconds) keep(streams ...string) {
	l.t.Helper()
	l.server.Stop()
	l.dir = l.t.TempDir()
	for _, s := range streams {
		if err := os.CopyFS(filepath.Join(l.dir, s), os.DirFS(l.store(s))); err != nil {
			l.t.Fatal(err)
		}
	}
	l.server.Up()
}

func (l *lostSeconds) lose(streams ...string) {
	l.t.Helper()
	l.server.Stop()
	for _, s := range streams {
		if err := os.RemoveAll(l.store(s)); err != nil {
			l.t.Fatal(err)
		}
		if err := os.CopyFS(l.store(s), os.DirFS(filepath.Join(l.dir, s))); err != nil {
			l.t.Fatal(err)
		}
	}
	l.server.Up()
}

// The server dies, and comes back without the last seconds of some of its streams. What is changed then are events, once.
func TestEventsAfterLostSeconds(t *testing.T) {
	const bucket = "KV_muster_wanted"
	for name, c := range map[string]struct {
		lost    []string
		options []natstest.Option
	}{
		"of the bucket":                          {lost: []string{bucket}},
		"of the bucket, for who reads no events": {lost: []string{bucket}, options: []natstest.Option{unreaders()}},
		"of the events":                          {lost: []string{wire.StreamEvents}},
		"of both":                                {lost: []string{bucket, wire.StreamEvents}},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				l := &lostSeconds{t: t, server: natstest.StartOne(t, c.options...)}
				serveProcess(t, l.server.URL(), "declare")
				made := &changes{bus: busOf(t, l.server.URL())}
				made.make(20, 3)
				made.once()
				l.keep(c.lost...)
				made.make(40, 3)
				made.once()
				l.lose(c.lost...)
				if len(c.lost) == 2 {
					made.forget(40)
				}
				made.make(100, 3)
				made.once()
			})
		})
	}
}

// While nobody serves, a bucket loses its last seconds, and records are put by hand. Whoever serves next makes one event of
// them, with what is there now.
func TestEventsOfWhatNobodyWatched(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		const puts = 20
		l := &lostSeconds{t: t, server: natstest.StartOne(t)}
		first := serveProcess(t, l.server.URL(), "declare")
		made := &changes{bus: busOf(t, l.server.URL())}
		made.make(20, 2)
		l.keep("KV_muster_wanted")
		made.make(40, 2)
		made.once()
		first.signal(syscall.SIGTERM)
		first.waitExit(startLimit)
		l.lose("KV_muster_wanted")
		natstest.Eventually(t, startLimit, "the bucket is back", func() bool {
			_, err := made.nc.Request(wire.APIStreamInfo("KV_muster_wanted"), nil, time.Second)
			return err == nil
		})
		kv := wanted(t, made.nc)
		for i := range puts {
			kv.put("byhand", fmt.Sprintf(`{"agents":{"a%d":{"state":"up"}}}`, i))
		}
		last := kv.last("byhand")
		serveProcess(t, l.server.URL(), "declare")
		made.make(5, 2)
		made.once()
		natstest.Eventually(t, startLimit, "the last event says what is there", func() bool {
			m, err := made.stream("MUSTER_EVENTS").GetLastMsgForSubject(ctx(t), "muster.event.hive.byhand")
			return err == nil && bytes.Equal(m.Data, last.Data)
		})
		if n := made.carried("muster.event.hive.byhand"); n != puts {
			t.Errorf("%d changes by hand, the events tell of %d", puts, n)
		}
	})
}
