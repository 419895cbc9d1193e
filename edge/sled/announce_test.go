package sled

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// announced returns a sled's announcement from the bucket, or "" if there is none.
func (f *fleet) announced(b wire.Baseboard) string {
	js, err := jetstream.New(f.bus.Conn())
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	kv, err := js.KeyValue(ctx, wire.BucketSleds)
	if err != nil {
		return ""
	}
	e, err := kv.Get(ctx, wire.SledKey(b))
	if err != nil {
		return ""
	}
	return string(e.Value())
}

// message returns the last stream message for a sled's key, including its headers.
func (f *fleet) message(b wire.Baseboard) *jetstream.RawStreamMsg {
	f.t.Helper()
	js, err := jetstream.New(f.bus.Conn())
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	s, err := js.Stream(ctx, wire.BucketStream(wire.BucketSleds))
	if err != nil {
		f.t.Fatal(err)
	}
	m, err := s.GetLastMsgForSubject(ctx, wire.KeySubject(wire.BucketSleds, wire.SledKey(b)))
	if err != nil {
		f.t.Fatal(err)
	}
	return m
}

func TestBus_Announcement(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 1)
		f.config = func(s *Sled) { s.announceInterval = time.Hour } // rules out periodic announcements
		f.up(board(1))
		natstest.Eventually(t, waitTimeout, "the sled is announced", func() bool { return f.announced(board(1)) != "" })
		key := f.identity(board(1)).ExchangeKey
		want := `{"baseboard":{"part_number":"913-0000019","serial_number":"2FAKE001"},"committed_epoch":null,"exchange_key":"` + key +
			`","network_generation":0,"prepared_epoch":null,"rack_id":null,"started":false}`
		if got := f.announced(board(1)); !sameJSON(t, got, want) {
			t.Errorf("announced %s, want %s", got, want)
		}
		if ttl := f.message(board(1)).Header.Get(jetstream.MsgTTLHeader); ttl != "30s" {
			t.Errorf("TTL %q", ttl)
		}
		// A change is announced at once, with the same TTL.
		f.mustRequest(board(1), wire.SledNetwork, networkRequest(3), nil)
		natstest.Eventually(t, waitTimeout, "the change is announced", func() bool {
			return strings.Contains(f.announced(board(1)), `"network_generation":3`)
		})
		last := f.message(board(1))
		if ttl := last.Header.Get(jetstream.MsgTTLHeader); ttl != "30s" {
			t.Errorf("TTL of the change %q", ttl)
		}
		// A reconnect also causes an announcement, because the outage may have outlasted the TTL.
		f.node.Restart()
		natstest.Eventually(t, waitTimeout, "the sled is announced again", func() bool {
			return f.announced(board(1)) != "" && f.message(board(1)).Sequence > last.Sequence
		})
	})
}

func TestBus_AnnouncementIsRenewedAndExpires(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 2)
		f.up(boards(2)...)
		natstest.Eventually(t, waitTimeout, "both are announced", func() bool {
			return f.announced(board(1)) != "" && f.announced(board(2)) != ""
		})
		f.down(board(2))
		gone := f.message(board(2)).Time
		natstest.Eventually(t, 2*announceTTL, "the stopped sled's announcement has expired", func() bool {
			if f.announced(board(1)) == "" {
				t.Fatal("the running sled's announcement has expired")
			}
			return f.announced(board(2)) == ""
		})
		if lived := time.Since(gone); lived < announceTTL || lived > announceTTL+time.Second {
			t.Errorf("the announcement expired after %v, want %v", lived, announceTTL)
		}
		before := f.message(board(1)).Time
		time.Sleep(time.Until(before.Add(defaultAnnounceInterval * 3 / 2)))
		if gap := f.message(board(1)).Time.Sub(before); gap != defaultAnnounceInterval {
			t.Errorf("renewed after %v, want %v", gap, defaultAnnounceInterval)
		}
		// After the bucket is deleted and recreated, the sled announces itself again.
		js, err := jetstream.New(f.bus.Conn())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		if err := js.DeleteKeyValue(ctx, wire.BucketSleds); err != nil {
			t.Fatal(err)
		}
		other := f.connect("bucket creator")
		other.Bucket(runtime.Sleds)
		natstest.Eventually(t, waitTimeout, "the sled is announced again", func() bool { return f.announced(board(1)) != "" })
	})
}
