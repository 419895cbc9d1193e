package kv

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// A revision has a message ID if either the bucket or the events stream can change its leader.
func TestMessage_HasAnIDIfALeaderChangeCanDuplicateIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		spec   spec.BucketSpec
		copies int
		copied bool
		id     string
	}{
		"nothing is replicated":          {spec.Wanted, 1, false, ""},
		"the bucket is replicated":       {spec.Wanted, 3, false, "w1"},
		"only the events are replicated": {spec.Wanted, 1, true, "w1"},
		"both are replicated":            {spec.Wanted, 3, true, "w1"},
		"a bucket without events":        {spec.Backends, 3, true, ""},
		"network configs have no events": {spec.Networks, 3, true, ""},
	} {
		k := &Bucket{account: &Account{link: &link.Link{}}, spec: c.spec, state: link.NewPoller(&bucketState{replicas: c.copies})}
		k.account.eventsReplicated.Store(c.copied)
		m := k.message(store.Entry{Key: "h1", Header: map[string][]string{wire.HeaderCEID: {"w1"}}})
		if got := m.Header.Get(jetstream.MsgIDHeader); got != c.id {
			t.Errorf("%s: id %q, want %q", name, got, c.id)
		}
		if record := k.message(store.Entry{Key: "_req.set.h1.a.x"}); record.Header.Get(jetstream.MsgIDHeader) != "" {
			t.Errorf("%s: an idempotency record has an id", name)
		}
	}
}
