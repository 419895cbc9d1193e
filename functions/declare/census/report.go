package census

import (
	"bytes"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/packed"
	"muster/wire"
)

// report is what a hive said last.
type report struct {
	arrived  int64
	gist     uint64
	follows  uint64 // the revision
	agents   packed.Report
	problem  string
	release  diagnosis.Release
	readable bool

	// What came of comparing it with the declaration, once that was done.
	judged, off bool
	undeclared  bool // it has agents that may run and are not declared
	warned      bool // a declared agent has a warning
	since       int64
}

// Report takes the last revision of a hive's report.
func (c *Census) Report(r wire.Revision) {
	gist := gistOf(r.Value)
	c.change(r.Key, func(h *hive) {
		if r.Absent() {
			h.report = nil
			return
		}
		if h.report == nil || h.report.gist != gist {
			h.report = readReport(r.Value)
		}
		h.report.gist, h.report.arrived = gist, r.Time.UnixNano()
	})
}

func readReport(value []byte) *report {
	var said wire.Report
	if json.Unmarshal(value, &said) != nil {
		return &report{}
	}
	agents := make([]byte, 0, 1024)
	for _, name := range slices.Sorted(maps.Keys(said.Agents)) {
		a := said.Agents[name]
		agent := packed.Reported{Name: name, Warning: clip(a.Warning)}
		agent.State, agent.ConfigHash, agent.Error = a.State, a.ConfigHash, clip(a.Error)
		if a.Observed != nil && a.Since != nil && a.Since.Unix() > 0 {
			agent.Since = a.Since.UnixNano()
		}
		agents = agent.Append(agents)
	}
	return &report{follows: said.WantedRevision, agents: packed.Report(agents), problem: clip(said.Problem), release: diagnosis.ReleaseOf(&said), readable: true}
}

var gistSeed = maphash.MakeSeed()

// gistOf is a hash of a report without the times in reported_at and observed_at. Nearly every report differs from the one before in those
// alone, and to see that takes a fraction of decoding it.
func gistOf(value []byte) uint64 {
	const mark = `_at":"`
	var h maphash.Hash
	h.SetSeed(gistSeed)
	for {
		i := bytes.Index(value, []byte(mark))
		if i < 0 {
			_, _ = h.Write(value) // it never fails
			return h.Sum64()
		}
		_, _ = h.Write(value[:i+len(mark)])
		value = value[i+len(mark):]
		if end := bytes.IndexByte(value, '"'); end > 0 && isTime(value[:end]) {
			value = value[end:]
			_ = h.WriteByte(1)
		} else {
			_ = h.WriteByte(0)
		}
	}
}

// isTime tells whether text is a time as hives write it. Package time alone takes more than JSON's decoder does.
func isTime(text []byte) bool {
	var t time.Time
	return t.UnmarshalText(text) == nil && text[len(text)-1] == 'Z' && text[len("2006-01-02T15")] == ':' && bytes.IndexByte(text, ',') < 0
}

// clip cuts a text to what a line may have.
func clip(text string) string {
	if len(text) <= wire.FleetErrorMax {
		return text
	}
	return strings.ToValidUTF8(text[:wire.FleetErrorMax-len("…")], "") + "…"
}
