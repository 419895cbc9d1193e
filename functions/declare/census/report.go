package census

import (
	"bytes"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/wire"
)

// report is the form in which the fleet index caches a hive's latest report.
type report struct {
	storedAt        int64                          // when the report was stored in NATS, in Unix ns
	hash            uint64                         // see contentHash
	appliedRevision uint64                         // revision of the declaration that the hive was applying
	agents          packed.Report                  // all reported agents, encoded in one string
	attention       map[string]diagnosis.Attention // by agent; nil for nearly all hives
	problem         string                         // hive-wide error; "" for none
	version         string                         // the hive's version of Muster; "" if it reports none
	release         diagnosis.Release              // features that the hive's software version lacks
	readable        bool                           // false if the report cannot be decoded

	// The remaining fields cache the result of comparing the report with the declaration.
	compared       bool  // the fields below are valid
	outOfSync      bool  // a declared agent is out of sync
	hasUndeclared  bool  // an agent that is not declared may be running
	hasCrashing    bool  // a declared agent keeps crashing
	hasDataAtRisk  bool  // a declared agent may have lost data
	hasWarning     bool  // the hive reports a warning for a declared agent
	outOfSyncSince int64 // earliest state change of an out-of-sync agent, in Unix ns; 0 if unknown
}

// Report records r, the latest revision of a hive's key in the KV bucket of reports. The value is
// decoded only if its content hash differs from that of the previous report.
func (c *Census) Report(r wire.Revision) {
	hash := contentHash(r.Value)
	c.update(r.Key, func(h *hive) {
		if r.Absent() {
			h.report = nil
			return
		}
		if h.report == nil || h.report.hash != hash {
			h.report = decodeReport(r.Value)
		}
		h.report.hash, h.report.storedAt = hash, r.Time.UnixNano()
	})
}

// decodeReport converts a stored report to its cached form. For an invalid report it returns the
// zero value, in which readable is false.
func decodeReport(value []byte) *report {
	decoded, err := fleet.DecodeReport(value)
	if err != nil {
		return &report{}
	}
	agents := make([]byte, 0, 1024)
	var attention map[string]diagnosis.Attention
	for _, name := range slices.Sorted(maps.Keys(decoded.Agents)) {
		a := decoded.Agents[name]
		agent := packed.Reported{Name: name, Warning: truncate(a.Warning)}
		agent.State, agent.ConfigHash, agent.Error = a.State, a.ConfigHash, truncate(a.Error)
		// Since is meaningless if the report has no observed state for the agent.
		if a.Observed != nil && a.Since != nil && a.Since.Unix() > 0 {
			agent.Since = a.Since.UnixNano()
		}
		agents = agent.Append(agents)
		if why := diagnosis.AttentionOf(a.Observed); why.Kind != "" {
			if attention == nil {
				attention = map[string]diagnosis.Attention{}
			}
			attention[name] = diagnosis.Attention{Kind: why.Kind, Text: truncate(why.Text), Notice: truncate(why.Notice)}
		}
	}
	return &report{
		appliedRevision: decoded.WantedRevision, agents: packed.Report(agents), attention: attention, problem: truncate(decoded.Problem),
		release: diagnosis.ReleaseOf(decoded), version: truncate(decoded.Version), readable: true,
	}
}

var hashSeed = maphash.MakeSeed()

// contentHash hashes an encoded report without the timestamps in fields whose names end in "_at"
// (reported_at and observed_at). Most reports differ from the previous one only in those
// timestamps, and hashing is much cheaper than decoding.
func contentHash(value []byte) uint64 {
	const keySuffix = `_at":"`
	var h maphash.Hash
	h.SetSeed(hashSeed)
	for {
		i := bytes.Index(value, []byte(keySuffix))
		if i < 0 {
			_, _ = h.Write(value) // maphash writes never fail
			return h.Sum64()
		}
		_, _ = h.Write(value[:i+len(keySuffix)])
		value = value[i+len(keySuffix):]
		// Skip a valid timestamp. The extra byte records whether one was skipped, so that a report
		// with an empty or invalid timestamp has a different hash.
		if end := bytes.IndexByte(value, '"'); end > 0 && isTimestamp(value[:end]) {
			value = value[end:]
			_ = h.WriteByte(1)
		} else {
			_ = h.WriteByte(0)
		}
	}
}

// isTimestamp reports whether text is a UTC timestamp in the strict RFC 3339 form that hives write.
// The extra checks reject forms that package time accepts but the JSON decoder does not, such as a
// one-digit hour or a decimal comma.
func isTimestamp(text []byte) bool {
	var t time.Time
	return t.UnmarshalText(text) == nil && text[len(text)-1] == 'Z' && text[len("2006-01-02T15")] == ':' && bytes.IndexByte(text, ',') < 0
}

// truncate shortens text to [wire.FleetErrorMax] bytes, the limit for a string in a fleet listing.
func truncate(text string) string {
	if len(text) <= wire.FleetErrorMax {
		return text
	}
	return strings.ToValidUTF8(text[:wire.FleetErrorMax-len("…")], "") + "…"
}
