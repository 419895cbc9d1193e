package acceptance

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

// This file reads stored revisions and events straight from JetStream, for the checks of
// TestRandomFaults.

// storedRevision is one revision of a declaration, with the request that wrote it.
type storedRevision struct {
	revision  uint64
	time      time.Time
	eventID   string // CloudEvents id of the revision's event
	requestID string
	changes   int // number of requests combined in this revision
	agents    map[string]wire.State
}

// revisions returns the stored revisions of a declaration, oldest first.
func (d *randomFaultTest) revisions(bucket, key string) (all []storedRevision) {
	d.t.Helper()
	for _, m := range d.messages(wire.BucketStream(bucket), wire.KeySubject(bucket, key)) {
		meta, err := m.Metadata()
		if err != nil {
			d.t.Fatal(err)
		}
		h := m.Headers()
		r := storedRevision{revision: meta.Sequence.Stream, time: meta.Timestamp, eventID: h.Get("ce-id"), requestID: h.Get("ce-requestid"), changes: 1}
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

// messages returns all messages that a stream holds for a subject.
func (d *randomFaultTest) messages(stream, subject string) (all []jetstream.Msg) {
	d.t.Helper()
	js, err := jetstream.New(d.nc, jetstream.WithDefaultTimeout(30*time.Second))
	if err != nil {
		d.t.Fatal(err)
	}
	c, err := js.OrderedConsumer(testContext(d.t), stream, jetstream.OrderedConsumerConfig{FilterSubjects: []string{subject}})
	if err != nil {
		d.t.Fatalf("read %s: %v", stream, err)
	}
	info, err := c.Info(testContext(d.t))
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

// compareEvents returns the revisions of a hive's declaration that have no event, and those that
// have more than one.
func (d *randomFaultTest) compareEvents(hive string) (missing, duplicated []uint64) {
	d.t.Helper()
	count := map[string]int{}
	for _, m := range d.messages(wire.StreamEvents, "muster.event.hive."+hive) {
		count[m.Headers().Get("ce-id")]++
	}
	for _, r := range d.revisions(wire.BucketWanted, hive) {
		switch n := count[r.eventID]; {
		case n == 0:
			missing = append(missing, r.revision)
		case n > 1:
			duplicated = append(duplicated, r.revision)
		}
	}
	return missing, duplicated
}

// oneLine collapses all white space in b to single spaces.
func oneLine(b []byte) string { return strings.Join(strings.Fields(string(b)), " ") }
