// Package health describes what the functions depend on: their replicas, the NATS servers and
// JetStream storage. Start with [Report], which a replica produces for `muster status` and for its
// own metrics, and [Assess], which derives the state of the servers from it. It does no I/O.
package health

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// ReplicaKey is the key of a replica's id in the metadata of its micro services.
const ReplicaKey = "replica"

// Report is one replica's observation. It is sent between releases, so fields are only added.
type Report struct {
	Host    string   `json:"host"`
	Failing []string `json:"failing"` // the /readyz checks that fail, with their details
	Streams []Stream `json:"streams"`
	Quotas  []Quota  `json:"quotas"` // empty if usage could not be measured
}

// Stream is the state of one stream or bucket.
type Stream struct {
	Name      string `json:"name"`
	Error     string `json:"error,omitzero"` // why JetStream did not describe it; then only Name is set
	Leader    string `json:"leader"`         // "" if it has none
	Peers     []Peer `json:"peers"`          // the copies other than the leader's
	Clustered bool   `json:"clustered"`
	Bytes     int64  `json:"bytes"`
	MaxBytes  int64  `json:"max_bytes"` // 0 for no limit
	Evicts    bool   `json:"evicts"`    // at MaxBytes it discards old messages instead of refusing new ones
}

// Peer is one server's copy of a stream, as seen by the server that answered.
type Peer struct {
	Name  string `json:"name"`
	Heard bool   `json:"heard"` // within maxSilence
	Lag   uint64 `json:"lag"`   // in Raft entries
}

// maxSilence allows for three missed Raft heartbeats. NATS itself calls a killed server current
// for 10 s, and may take minutes to call it offline.
const maxSilence = 3500 * time.Millisecond

// StreamOf summarizes JetStream's stream info.
func StreamOf(info *jetstream.StreamInfo) Stream {
	s := Stream{
		Name: info.Config.Name, Bytes: int64(info.State.Bytes), MaxBytes: max(info.Config.MaxBytes, 0),
		Evicts: info.Config.Discard == jetstream.DiscardOld,
	}
	if info.Cluster == nil {
		s.Leader = "standalone"
		return s
	}
	s.Leader, s.Clustered = info.Cluster.Leader, info.Cluster.Name != ""
	for _, p := range info.Cluster.Replicas {
		self := s.Leader == "" && p.Current // without a leader, the answering server lists itself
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
