//go:build faults

package acceptance

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

// revised is one revision of a declaration, and the request that made it.
type revised struct {
	revision uint64
	time     time.Time
	event    string // its id as an event
	request  string
	changes  int // requests that it carries
	agents   map[string]wire.State
}

// revisions are those that a bucket holds of a key, the oldest first.
func (d *disorder) revisions(bucket, key string) (all []revised) {
	d.t.Helper()
	for _, m := range d.messages(wire.BucketStream(bucket), wire.KeySubject(bucket, key)) {
		at, err := m.Metadata()
		if err != nil {
			d.t.Fatal(err)
		}
		h := m.Headers()
		r := revised{revision: at.Sequence.Stream, time: at.Timestamp, event: h.Get("ce-id"), request: h.Get("ce-requestid"), changes: 1}
		if n, err := strconv.Atoi(h.Get("ce-changes")); err == nil {
			r.changes = n
		}
		var doc wire.Declaration
		if err := json.Unmarshal(m.Data(), &doc); err != nil {
			d.t.Fatalf("revision %d of %s: %v", r.revision, key, err)
		}
		r.agents = map[string]wire.State{}
		for name, a := range doc.Agents {
			r.agents[name] = a.State
		}
		all = append(all, r)
	}
	return all
}

// messages are all that a stream holds of a subject.
func (d *disorder) messages(stream, subject string) (all []jetstream.Msg) {
	d.t.Helper()
	js, err := jetstream.New(d.nc, jetstream.WithDefaultTimeout(30*time.Second))
	if err != nil {
		d.t.Fatal(err)
	}
	c, err := js.OrderedConsumer(ctx(d.t), stream, jetstream.OrderedConsumerConfig{FilterSubjects: []string{subject}})
	if err != nil {
		d.t.Fatalf("read %s: %v", stream, err)
	}
	info, err := c.Info(ctx(d.t))
	if err != nil {
		d.t.Fatalf("read %s: %v", stream, err)
	}
	for uint64(len(all)) < info.NumPending+info.Delivered.Consumer {
		m, err := c.Next(jetstream.FetchMaxWait(10 * time.Second))
		if err != nil {
			d.t.Fatalf("read %s, message %d: %v", stream, len(all), err)
		}
		all = append(all, m)
	}
	return all
}

// eventful tells which revisions of a declaration are no event, or more than one.
func (d *disorder) eventful(hive string) (missing, twice []uint64) {
	d.t.Helper()
	count := map[string]int{}
	for _, m := range d.messages(wire.StreamEvents, "muster.event.hive."+hive) {
		count[m.Headers().Get("ce-id")]++
	}
	for _, r := range d.revisions(wire.BucketWanted, hive) {
		switch n := count[r.event]; {
		case n == 0:
			missing = append(missing, r.revision)
		case n > 1:
			twice = append(twice, r.revision)
		}
	}
	return missing, twice
}

// shown is text on one line.
func shown(b []byte) string { return strings.Join(strings.Fields(string(b)), " ") }
