package health

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"
)

func stream(name, leader string, peers ...*jetstream.PeerInfo) Stream {
	return StreamOf(&jetstream.StreamInfo{
		Config: jetstream.StreamConfig{Name: name}, State: jetstream.StreamState{Bytes: 100},
		Cluster: &jetstream.ClusterInfo{Name: "c", Leader: leader, Replicas: peers},
	})
}

func active(name string, lag uint64) *jetstream.PeerInfo {
	return &jetstream.PeerInfo{Name: name, Current: lag == 0, Active: time.Second, Lag: lag}
}

// killed is how a leader describes a server shortly after SIGKILL: current, and not offline.
func killed(name string) *jetstream.PeerInfo {
	return &jetstream.PeerInfo{Name: name, Current: true, Active: 5 * time.Second}
}

func TestAssess(t *testing.T) {
	up := func(name string) Server { return Server{Name: name, State: Up} }
	missing := func(name string) Server { return Server{Name: name, State: Missing} }
	whole, allUp := stream("W", "a", active("b", 0), active("c", 0)), []Server{up("a"), up("b"), up("c")}
	leaderless := stream("S", "", &jetstream.PeerInfo{Name: "a", Current: true}, &jetstream.PeerInfo{Name: "b"}, &jetstream.PeerInfo{Name: "c"})
	for name, c := range map[string]struct {
		observed []Stream
		want     Cluster
	}{
		"writes in flight": {[]Stream{stream("S", "a", active("b", 0), active("c", 40))}, Cluster{Servers: allUp, MayFail: 1}},
		"one killed":       {[]Stream{stream("S", "a", active("b", 0), killed("c"))}, Cluster{Servers: []Server{up("a"), up("b"), missing("c")}}},
		"one of five killed": {
			[]Stream{stream("S", "a", active("b", 0), active("c", 0), active("d", 0), killed("e"))},
			Cluster{Servers: []Server{up("a"), up("b"), up("c"), up("d"), missing("e")}, MayFail: 1},
		},
		"behind": {
			[]Stream{whole, stream("S", "a", active("b", 0), active("c", 5000))},
			Cluster{Servers: []Server{up("a"), up("b"), {"c", Lagging, "S"}}},
		},
		"silent on one stream": {
			[]Stream{whole, stream("S", "a", active("b", 0), killed("c"))},
			Cluster{Servers: []Server{up("a"), up("b"), {"c", Lagging, "S"}}},
		},
		"a leader without followers": {
			[]Stream{stream("S", "a", killed("b"), killed("c"))},
			Cluster{Servers: []Server{up("a"), missing("b"), missing("c")}, NoQuorum: []string{"S"}},
		},
		"a follower alone":       {[]Stream{leaderless}, Cluster{Servers: []Server{up("a"), missing("b"), missing("c")}, NoQuorum: []string{"S"}}},
		"an election":            {[]Stream{whole, leaderless}, Cluster{Servers: allUp, Unavailable: []string{"S"}}},
		"no answer":              {[]Stream{{Name: "S", Error: "timeout"}}, Cluster{Unavailable: []string{"S"}}},
		"one observer timed out": {[]Stream{{Name: "W", Error: "timeout"}, whole}, Cluster{Servers: allUp, MayFail: 1}},
		"a single copy":          {[]Stream{whole, stream("S", "b")}, Cluster{Servers: allUp, Unreplicated: []string{"S"}}},
	} {
		if diff := cmp.Diff(c.want, Assess(c.observed)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestAssess_VersionsAndConsumerLimits(t *testing.T) {
	for _, c := range []struct {
		version          string
		standalone       bool
		consumers, limit int
		slow, crowded    bool
	}{
		{version: "2.14.10", consumers: 900, slow: true}, // it has no default limit
		{version: "2.14.10", standalone: true},
		{version: "2.15.0-RC.1", consumers: 799},
		{version: "2.15.2", consumers: 800, crowded: true},
		{version: "2.15.2", consumers: 1001}, // the server's default limit has been raised
		{version: "2.15.2", consumers: 900, limit: 1_000_000},
		{version: "3.0.0", consumers: 40, limit: 50, crowded: true},
		{version: "", consumers: 900}, // reported by an older Muster release
	} {
		s := stream("S", "a", active("b", 0), active("c", 0))
		if s.Version, s.Consumers, s.MaxConsumers = c.version, c.consumers, c.limit; c.standalone {
			s.Peers = nil
		}
		if got := Assess([]Stream{s}); (got.SlowVersion != "") != c.slow || (got.Crowded != nil) != c.crowded {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestQuotas(t *testing.T) {
	events := stream("E", "a", active("b", 0), active("c", 0))
	events.MaxBytes = 100 // full, which is normal for a stream that evicts
	bucket := events
	bucket.Name, bucket.Evicts = "B", false
	tier := jetstream.Tier{Store: 600, Limits: jetstream.AccountLimits{MaxStore: 700}}
	for name, c := range map[string]struct {
		streams []Stream
		account *jetstream.AccountInfo
		want    []Quota
	}{
		"a limited bucket":              {[]Stream{events, bucket}, nil, []Quota{{"B", 100, 100}, {ScopeServer, 200, 1000}}},
		"an account with other streams": {[]Stream{events}, &jetstream.AccountInfo{Tier: tier}, []Quota{{ScopeAccount, 600, 700}, {ScopeServer, 200, 1000}}},
		"a tiered account": {
			[]Stream{events}, &jetstream.AccountInfo{Tiers: map[string]jetstream.Tier{"R3": tier}},
			[]Quota{{"account-R3", 600, 2100}, {ScopeServer, 100, 1000}},
		},
		"a stream did not answer": {[]Stream{events, {Name: "B", Error: "timeout"}}, nil, nil},
	} {
		if diff := cmp.Diff(c.want, Quotas(c.streams, c.account, 1000)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
