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
	last, err := store.Read(ctx, f.records, hive)
	if err != nil {
		return nil, err
	}
	if last.Revision == 0 {
		return nil, known(hive, store.Result[*document]{}, nil)
	}
	oldest, complete, err := f.oldest(ctx, hive)
	if err != nil {
		return nil, err
	}
	if before := r.Body.Before; before != 0 && before <= last.Revision {
		if last, err = store.LastBefore(ctx, f.records, hive, before); err != nil {
			return nil, err
		}
	}
	records := f.records
	if agents != nil || limit > store.KeptRevisions/4 { // it will go far
		records = store.ReadAhead(ctx, records, oldest, last)
	}
	p := page{hive: hive, complete: complete, room: f.wanted.MaxValue() - envelope}
	for m := momentOf(last); m.Revision.Revision != 0 && p.lines < limit; {
		previous, kept, err := momentBefore(ctx, records, m)
		if err != nil {
			return nil, err
		}
		if !kept {
			return p, nil
		}
		added, err := p.add(lineOf(previous, m, agents))
		if err != nil {
			return nil, err
		}
		if !added {
			p.next = p.last
			return p, nil
		}
		m = previous
		if more := m.Revision.Revision != 0 && (complete || m.Revision.Revision != oldest); more && p.lines == limit {
			p.next = p.last
		}
	}
	return p, nil
}

// oldest is the first revision of a hive that is stored, and tells whether there was none before it.
func (f *function) oldest(ctx context.Context, hive string) (revision uint64, complete bool, err error) {
	first, err := store.First(ctx, f.records, hive)
	if err != nil {
		return 0, false, err
	}
	_, complete, err = store.Before(ctx, f.records, first)
	return first.Revision, complete, err
}

// line is a [wire.HistoryLine] with agents as they are stored.
type line struct {
	Revision   uint64            `json:"revision"`
	Time       time.Time         `json:"time"`
	By         string            `json:"by"`
	RequestIDs []string          `json:"request_ids"`
	Cause      string            `json:"cause"`
	Removed    bool              `json:"removed,omitzero"`
	Agents     map[string]fromTo `json:"agents"`
	Error      wire.Code         `json:"error_code,omitempty"`
}

type fromTo struct {
	From jsontext.Value `json:"from"` // nil: null
	To   jsontext.Value `json:"to"`
}

// lineOf tells what a revision changed of some agents, or of all; nil when that is nothing.
func lineOf(previous, m moment, agents []string) *line {
	l := &line{
		Revision: m.Revision.Revision, Time: m.Time.UTC(), By: by(m.Revision), Cause: attribute(m.Revision, wire.HeaderCECausationID),
		RequestIDs: []string{}, Removed: m.Marker, Agents: map[string]fromTo{},
	}
	for _, header := range []string{wire.HeaderCERequestIDs, wire.HeaderCERequestID} {
		if ids := attribute(m.Revision, header); ids != "" {
			l.RequestIDs = strings.Split(ids, ",")
			break
		}
	}
	if m.doc == nil || previous.doc == nil {
		l.Error = wire.CorruptRecord
		return l
	}
	changes := only(differences(previous.doc, m.doc), agents...)
	if len(changes) == 0 && (len(agents) > 0 || m.First(wire.HeaderCEInstead) != "") {
		return nil
	}
	for _, d := range changes {
		var c fromTo
		if d.from != nil {
			c.From = d.from.shown
		}
		if d.to != nil {
			c.To = d.to.shown
		}
		l.Agents[d.name] = c
	}
	return l
}

// page is a [wire.History] as far as it is encoded.
type page struct {
	hive     string
	changes  []byte
	lines    int
	last     uint64 // the last revision in it
	room     int
	next     uint64
	complete bool
}

// add puts a line behind the others; false when it does not fit any more.
func (p *page) add(l *line) (bool, error) {
	if l == nil {
		return true, nil
	}
	encoded, err := json.Marshal(l, json.Deterministic(true), jsontext.AllowDuplicateNames(true))
	if err == nil && len(encoded) > p.room && p.lines == 0 {
		l.Agents, l.Error = map[string]fromTo{}, wire.TooLarge
		encoded, err = json.Marshal(l)
	}
	if err != nil || len(encoded) > p.room {
		return false, err
	}
	if p.lines > 0 {
		p.changes = append(p.changes, ',')
	}
	p.changes = append(p.changes, encoded...)
	p.room -= len(encoded) + 1
	p.lines++
	p.last = l.Revision
	return true, nil
}

// AppendJSON implements [payload.Appender].
func (p page) AppendJSON(b []byte) []byte {
	b = append(append(append(b, `{"hive":"`...), p.hive...), `","changes":[`...)
	b = append(append(b, p.changes...), `],"next":`...)
	b = append(strconv.AppendUint(b, p.next, 10), `,"complete":`...)
	return append(strconv.AppendBool(b, p.complete), '}')
}
