package machine

import (
	"fmt"
	"slices"

	"muster/wire"
)

// This file detects that a record is behind its sleds, as after a restore. The sleds are the
// authority on what was committed. A request that would act on such a record is refused, because it
// could lose a secret or bring back an old network config.

// owns reports whether the sled identifies itself as part of this rack.
func (r *Record) owns(id *wire.Identity) bool { return id.RackID != nil && *id.RackID == r.RackID }

// aheadBy describes what a sled has that r does not know of, or returns "". The record is always
// written before a sled is changed, so the result is "" unless writes were lost, provided that r was
// read after id.
func (r *Record) aheadBy(id *wire.Identity) string {
	if !r.owns(id) {
		return ""
	}
	b, committed, known := id.Baseboard, epochOrZero(id.CommittedEpoch), r.committedEpoch()
	tried, member := max(id.NetworkGeneration, id.TriedGeneration), slices.Index(r.Members(), b)
	switch {
	case committed > known, committed == known && known != 0 && !slices.Contains(union(r.Known, r.Left), b):
		return fmt.Sprintf("has committed epoch %d, which the record lacks", committed)
	case known != 0 && epochOrZero(id.PreparedEpoch) > r.Epoch:
		return fmt.Sprintf("has prepared epoch %d, which the record lacks", *id.PreparedEpoch)
	case !slices.Contains(r.Participants(), b) || slices.Contains(r.rejoiningPeers(), b):
	case id.ConfirmedGeneration > r.Accepted:
		return fmt.Sprintf("has network config %d, but the record has %d", id.ConfirmedGeneration, r.Accepted)
	case tried > r.HighestGeneration():
		return fmt.Sprintf("has had network config %d, which the record lacks", tried)
	case id.SledID != "" && (member >= 0 && r.Sleds[member].ID != id.SledID || member < 0 && committed == known):
		return "has a sled ID that the record lacks"
	}
	return ""
}

// Behind returns a RecordBehind error if any of the identities in replies is ahead of r.
func (r *Record) Behind(replies []SledReply) error {
	for _, a := range replies {
		if a.Identity == nil {
			continue
		}
		if reason := r.aheadBy(a.Identity); reason != "" {
			return wire.Errorf(wire.RecordBehind, "the record is behind the sleds, as after a restore: sled %s %s", a.From, reason).With("sled", a.From)
		}
	}
	return nil
}
