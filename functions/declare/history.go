package declare

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// history implements the history op, which lists the changes to a hive's declaration, newest first.
// It walks backwards through the stored revisions and compares each revision with its predecessor.
// r.Body.Agent restricts the list to one agent.
func (f *function) history(ctx context.Context, r *spec.Request[wire.HistoryQuery]) (any, error) {
	hive, limit := r.IDs[0], r.Body.Limit
	switch {
	case limit == 0:
		limit = wire.HistoryDefault
	case limit < 0 || limit > wire.HistoryMax:
		return nil, wire.Invalid("limit", "limit must be 1 to %d", wire.HistoryMax)
	}
	var agents []string
	if r.Body.Agent != "" {
		if err := wire.CheckName("agent", r.Body.Agent); err != nil {
			return nil, err
		}
		agents = []string{r.Body.Agent}
	}
	last, err := store.Read(ctx, f.declarationBucket, hive)
	if err != nil {
		return nil, err
	}
	if last.Revision == 0 {
		return nil, hiveNotDeclared(hive)
	}
	oldest, complete, err := f.oldestRevision(ctx, hive)
	if err != nil {
		return nil, err
	}
	if before := r.Body.Before; before != 0 && before <= last.Revision { // the paging cursor: list only older revisions
		if last, err = store.LastBefore(ctx, f.declarationBucket, hive, before); err != nil {
			return nil, err
		}
	}
	log := f.declarationBucket
	// Prefetch the revisions if many will be read: with an agent filter, which skips revisions, or
	// with a large limit.
	if agents != nil || limit > store.KeptRevisions/4 {
		log = store.ReadAhead(ctx, log, oldest, last)
	}
	p := historyPage{hive: hive, complete: complete, bytesLeft: f.declarations.MaxValue() - replyOverhead}
	for current := decodeSnapshot(last); current.Revision.Revision != 0 && p.count < limit; {
		previous, retained, err := previousSnapshot(ctx, log, current)
		if err != nil {
			return nil, err
		}
		if !retained {
			return p, nil
		}
		added, err := p.add(newHistoryEntry(previous, current, agents))
		if err != nil {
			return nil, err
		}
		if !added {
			p.next = p.last
			return p, nil
		}
		current = previous
		// If older revisions were discarded, the oldest stored revision has no predecessor to
		// compare with and is not listed.
		if more := current.Revision.Revision != 0 && (complete || current.Revision.Revision != oldest); more && p.count == limit {
			p.next = p.last
		}
	}
	return p, nil
}

// oldestRevision returns the oldest stored revision of a hive's declaration. complete is true if no
// earlier revision was discarded.
func (f *function) oldestRevision(ctx context.Context, hive string) (revision uint64, complete bool, err error) {
	first, err := store.First(ctx, f.declarationBucket, hive)
	if err != nil {
		return 0, false, err
	}
	_, complete, err = store.Before(ctx, f.declarationBucket, first)
	return first.Revision, complete, err
}

// historyEntry encodes as a [wire.HistoryLine], but holds agents as raw JSON so that unknown fields
// are preserved.
type historyEntry struct {
	Revision   uint64                 `json:"revision"`
	Time       time.Time              `json:"time"`
	By         string                 `json:"by"` // the user who made the change
	RequestIDs []string               `json:"request_ids"`
	Cause      string                 `json:"cause"`            // the trigger or rollout that made the change, if any
	Removed    bool                   `json:"removed,omitzero"` // the revision deleted the declaration
	Agents     map[string]agentChange `json:"agents"`
	Error      wire.Code              `json:"error_code,omitempty"`
}

// agentChange holds an agent's value before and after a revision. nil encodes as null, and means
// that the agent was absent.
type agentChange struct {
	From jsontext.Value `json:"from"`
	To   jsontext.Value `json:"to"`
}

// newHistoryEntry describes what current changed relative to previous, for the given agents or, if
// agents is empty, for all. It returns nil if agents is not empty and none of them changed, or if
// the revision is a substitute (see below) that changed no agent.
func newHistoryEntry(previous, current snapshot, agents []string) *historyEntry {
	entry := &historyEntry{
		Revision: current.Revision.Revision, Time: current.Time.UTC(), By: requester(current.Revision), Cause: eventAttribute(current.Revision, wire.HeaderCECausationID),
		RequestIDs: []string{}, Removed: current.Marker, Agents: map[string]agentChange{},
	}
	for _, header := range []string{wire.HeaderCERequestIDs, wire.HeaderCERequestID} {
		if ids := eventAttribute(current.Revision, header); ids != "" {
			entry.RequestIDs = strings.Split(ids, ",")
			break
		}
	}
	if current.doc == nil || previous.doc == nil { // a revision that cannot be decoded
		entry.Error = wire.CorruptRecord
		return entry
	}
	changes := filterDiffs(diffAgents(previous.doc, current.doc), agents...)
	// Muster publishes each revision as an event. If events were lost, it writes the same value again
	// as a substitute, marked by the ce-instead header.
	if len(changes) == 0 && (len(agents) > 0 || current.First(wire.HeaderCEInstead) != "") {
		return nil
	}
	for _, d := range changes {
		var c agentChange
		if d.from != nil {
			c.From = d.from.replyJSON
		}
		if d.to != nil {
			c.To = d.to.replyJSON
		}
		entry.Agents[d.name] = c
	}
	return entry
}

// historyPage builds the JSON of a [wire.History] incrementally, within a size limit.
type historyPage struct {
	hive      string
	changes   []byte // encoded entries, separated by commas
	count     int    // number of entries
	last      uint64 // revision of the last entry added
	bytesLeft int    // space remaining in the reply
	next      uint64 // cursor for the next page; 0 on the last page
	complete  bool   // no revision of the hive has been discarded
}

// add appends an entry, and returns false if the entry does not fit. A nil entry is skipped. If the
// first entry alone is too large, it is added with the error code TooLarge in place of its agents,
// so that paging can continue.
func (p *historyPage) add(entry *historyEntry) (bool, error) {
	if entry == nil {
		return true, nil
	}
	encoded, err := json.Marshal(entry, json.Deterministic(true), jsontext.AllowDuplicateNames(true))
	if err == nil && len(encoded) > p.bytesLeft && p.count == 0 {
		entry.Agents, entry.Error = map[string]agentChange{}, wire.TooLarge
		encoded, err = json.Marshal(entry)
	}
	if err != nil || len(encoded) > p.bytesLeft {
		return false, err
	}
	if p.count > 0 {
		p.changes = append(p.changes, ',')
	}
	p.changes = append(p.changes, encoded...)
	p.bytesLeft -= len(encoded) + 1
	p.count++
	p.last = entry.Revision
	return true, nil
}

// AppendJSON implements [payload.Appender].
func (p historyPage) AppendJSON(b []byte) []byte {
	b = append(append(append(b, `{"hive":"`...), p.hive...), `","changes":[`...)
	b = append(append(b, p.changes...), `],"next":`...)
	b = append(strconv.AppendUint(b, p.next, 10), `,"complete":`...)
	return append(strconv.AppendBool(b, p.complete), '}')
}
