// Package health describes the health of Muster's infrastructure: its replicas, the NATS servers
// and JetStream storage. Start with [Report], which each replica produces for `muster status` and
// for its own metrics, and [Assess], which derives the state of the NATS servers from reports. The
// package does no I/O.
//
// To avoid confusion with Muster replicas, a JetStream replica of a stream is called a copy.
package health

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/release"
)

// ReplicaKey is the NATS micro service metadata key that holds a replica's id.
const ReplicaKey = "replica"

// Report holds one replica's health observations. Different Muster releases exchange it as JSON, so
// fields may be added but never changed or removed.
type Report struct {
	Host    string   `json:"host"`    // name of the machine that runs the replica
	Failing []string `json:"failing"` // the /readyz checks that fail, with their details
	Streams []Stream `json:"streams"`
	Quotas  []Quota  `json:"quotas"` // JetStream storage limits and their usage; empty if usage could not be measured

	// InUse lists the buckets that are known to hold records, among those of the optional functions
	// that this replica does not serve.
	InUse []string `json:"in_use,omitempty"`

	Level release.State `json:"level,omitzero"` // the cluster's, as the replica knows it

	Disk *Disk `json:"disk,omitzero"` // nil unless the replica is a node of `muster server`
}

// Stream is the state of one JetStream stream, which may back a key-value bucket.
type Stream struct {
	Name      string `json:"name"`
	Error     string `json:"error,omitzero"`   // why the stream info request failed; if set, only Name is valid
	Leader    string `json:"leader"`           // name of the leading server; "" if there is none; "standalone" without cluster info
	Version   string `json:"version,omitzero"` // nats-server release of the leader; "" if unknown
	Peers     []Peer `json:"peers"`            // the copies other than the leader's
	Clustered bool   `json:"clustered"`
	Bytes     int64  `json:"bytes"`
	MaxBytes  int64  `json:"max_bytes"` // 0 for no limit
	Evicts    bool   `json:"evicts"`    // at MaxBytes, the stream discards old messages instead of rejecting new ones

	Consumers    int `json:"consumers,omitzero"`
	MaxConsumers int `json:"max_consumers,omitzero"` // 0 if the stream sets no limit
}

// Peer is one server's copy of a stream, as seen by the server that replied to the stream info
// request.
type Peer struct {
	Name  string `json:"name"`  // server name
	Heard bool   `json:"heard"` // the server was active within maxSilence
	Lag   uint64 `json:"lag"`   // number of Raft entries by which the copy trails the leader
}

// maxSilence is how long a peer may be inactive and still count as alive. It allows for three
// missed Raft heartbeats. NATS's own flags react too slowly: NATS reports a killed server as
// current for 10 s, and may take minutes to report it as offline.
const maxSilence = 3500 * time.Millisecond

// StreamOf converts JetStream's stream info to a Stream.
func StreamOf(info *jetstream.StreamInfo) Stream {
	s := Stream{
		Name: info.Config.Name, Bytes: int64(info.State.Bytes), MaxBytes: max(info.Config.MaxBytes, 0),
		Evicts: info.Config.Discard == jetstream.DiscardOld, Version: info.Config.Metadata[VersionKey],
		Consumers: info.State.Consumers, MaxConsumers: max(info.Config.MaxConsumers, 0),
	}
	if info.Cluster == nil {
		s.Leader = "standalone"
		return s
	}
	s.Leader, s.Clustered = info.Cluster.Leader, info.Cluster.Name != ""
	for _, p := range info.Cluster.Replicas {
		self := s.Leader == "" && p.Current // without a leader, the replying server lists itself as current
		recent := !p.Offline && p.Active > 0 && p.Active < maxSilence
		s.Peers = append(s.Peers, Peer{Name: p.Name, Heard: self || recent, Lag: p.Lag})
	}
	return s
}

// copies lists all copies of the stream, including the leader's.
func (s Stream) copies() []Peer {
	if s.Leader == "" {
		return s.Peers
	}
	return append([]Peer{{Name: s.Leader, Heard: true}}, s.Peers...)
}
