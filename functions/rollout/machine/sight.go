package machine

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Condition is how a hive is by the rollout's agents alone.
type Condition uint8

// Conditions.
const (
	Silent Condition = iota + 1
	Off
	InSync
)

// Sight is what a driver sees of a hive now.
type Sight struct {
	Revision uint64 // of its declaration; 0 for none
	Has      bool   // the agents are declared as the rollout wants them
	Barred   Reason // why the declaration cannot take the change

	Condition Condition
	WasOff    bool   // it is silent, and was off by its last report
	For       Millis // by the report's since; Untold without
	Follows   uint64 // the revision that the report is of
	Age       Millis // of the report

	Agent    string     // the first one that is off,
	Reported wire.State // its state, if that is the wrong one,
	Error    string     // and what the hive says of it
}

// Untold is the time of a hive whose report does not tell since when.
const Untold Millis = -1

const forever Millis = math.MaxInt64

// Declared is a hive's declaration with hashes for configs. An agent that cannot be read has no state.
type Declared struct{ agents rows }

// DecodeDeclared reads a declaration. One agent that cannot be read does not hide the others.
func DecodeDeclared(value []byte) (Declared, error) {
	var record *struct {
		Agents map[string]jsontext.Value `json:"agents"`
	}
	lenient := jsontext.AllowDuplicateNames(true)
	if err := json.Unmarshal(value, &record, lenient); err != nil || record == nil {
		return Declared{}, cmp.Or(err, errors.New("it is no object"))
	}
	var packed []byte
	for _, name := range slices.Sorted(maps.Keys(record.Agents)) {
		var a wire.Agent
		if json.Unmarshal(record.Agents[name], &a, lenient) != nil || !a.State.Valid() {
			a = wire.Agent{}
		}
		packed = row{name: name, state: string(a.State), hash: a.Config.Hash()}.appendTo(packed)
	}
	return Declared{rows(packed)}, nil
}

// Reported is what a rollout needs of a hive's report.
type Reported struct {
	follows uint64
	agents  rows
}

// lastsBase is the base in which a row has the milliseconds that an agent was in its state when it was reported.
const lastsBase = 36

// DecodeReported reads a report.
func DecodeReported(value []byte) (Reported, error) {
	var r wire.Report
	if err := json.Unmarshal(value, &r); err != nil {
		return Reported{follows: r.WantedRevision}, err
	}
	var packed []byte
	for _, name := range slices.Sorted(maps.Keys(r.Agents)) {
		a, lasts := r.Agents[name], ""
		if a.Observed != nil && a.Since != nil && !r.ReportedAt.IsZero() { // both by the hive's clock, which may be wrong
			lasts = strconv.FormatInt(int64(millis(r.ReportedAt.Sub(*a.Since))), lastsBase)
		}
		packed = row{name, string(a.State), a.ConfigHash, a.Error, lasts}.appendTo(packed)
	}
	return Reported{r.WantedRevision, rows(packed)}, nil
}

// Stored is what a key holds. Revision 0 is nothing.
type Stored[T any] struct {
	Value      T
	Unreadable bool
	Revision   uint64
	Time       time.Time // when it arrived
}

// Lens shows hives by the agents of a plan, in order of name.
type Lens []wanted

type wanted struct {
	name, state, hash string
	keepConfig        bool
}

// Lens makes that of a plan.
func (p *Plan) Lens() (l Lens) {
	for _, name := range slices.Sorted(maps.Keys(p.Agents)) {
		a := p.Agents[name]
		l = append(l, wanted{name, string(a.State), a.Config.Hash(), a.Config == ""})
	}
	return l
}

// See puts a hive's declaration beside its report.
func (l Lens) See(d *Stored[Declared], r *Stored[Reported], now time.Time) Sight {
	age := now.Sub(r.Time)
	s := Sight{Revision: d.Revision, Has: true, For: Untold, Follows: r.Value.follows, Age: millis(age)}
	wishes := d.Value.agents
	for _, want := range l {
		is, declared := wishes.seek(want.name)
		s.Has = s.Has && is.state == want.state && (want.keepConfig || is.hash == want.hash)
		switch {
		case d.Unreadable, declared && is.state == "":
			s.Barred = Unreadable
		case wire.State(is.state) == wire.Destroyed:
			s.Barred = cmp.Or(s.Barred, Destroyed)
		}
	}
	if r.Unreadable {
		s.Condition, s.Error = Off, "its report cannot be read"
	} else {
		l.compare(&s, d, &r.Value, now)
	}
	if r.Revision == 0 || age > wire.ReportStale {
		s.Condition, s.For, s.WasOff = Silent, Untold, r.Revision != 0 && s.Condition == Off
	}
	return s
}

// compare has a hive in sync for as long as its last agent is, and off for as long as its first. An agent that is not declared yet is
// as it should be.
func (l Lens) compare(s *Sight, d *Stored[Declared], r *Reported, now time.Time) {
	inSync, off := forever, Untold
	wishes, reports := d.Value.agents, r.agents
	for _, want := range l {
		is, declared := wishes.seek(want.name)
		if !declared {
			continue
		}
		a, _ := reports.seek(want.name)
		lasts := Untold
		if a.lasts != "" {
			told, _ := strconv.ParseInt(a.lasts, lastsBase, 64) // DecodeReported wrote it
			lasts = Millis(told) + s.Age
		}
		if a.state == is.state && a.err == "" && a.hash == is.hash {
			inSync = min(inSync, lasts)
			continue
		}
		if off = max(off, lasts); s.Agent == "" {
			s.Agent, s.Reported, s.Error = want.name, cmp.Or(wire.State(a.state), wire.StateUnknown), a.err
			if a.state == is.state {
				s.Reported = ""
			}
		}
	}
	switch {
	case s.Agent == "":
		s.Condition, s.For = InSync, inSync
	case r.follows < d.Revision: // its state was right until something else was declared
		s.Condition, s.For = Off, min(off, millis(now.Sub(d.Time)))
	default:
		s.Condition, s.For = Off, off
	}
}

func millis(d time.Duration) Millis { return Millis(max(d.Milliseconds(), 0)) }

// maxTrouble is how many bytes are kept of what a hive says. A row has room for 255.
const maxTrouble = 200

// trouble is what is wrong, in words.
func (s Sight) trouble() string {
	text := s.Error
	switch {
	case s.Condition == Silent:
		return "it does not report"
	case s.Agent != "" && s.Error != "":
		text = s.Agent + ": " + s.Error
	case s.Condition == Off && s.Error == "" && s.Follows < s.Revision:
		return "it has not taken up its declaration"
	case s.Reported != "":
		text = s.Agent + " is reported as " + string(s.Reported)
	case s.Agent != "":
		text = s.Agent + " is not reported with its config"
	}
	return strings.ToValidUTF8(wire.OneLine(text[:min(len(text), maxTrouble)]), "")
}
