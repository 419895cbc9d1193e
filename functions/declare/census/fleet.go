package census

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// Rank is a place among the hives that are not in sync. The zero value is before all.
type Rank struct {
	why   string // off sorts before silent
	since int64
	name  string
}

func (a Rank) compare(b Rank) int {
	return cmp.Or(strings.Compare(a.why, b.why), cmp.Compare(a.since, b.since), strings.Compare(a.name, b.name))
}

// String is a page's "next".
func (a Rank) String() string { return fmt.Sprintf("%s.%d.%s", a.why, a.since, a.name) }

// ParseRank reads a request's "after".
func ParseRank(after string) (Rank, error) {
	if after == "" {
		return Rank{}, nil
	}
	why, rest, _ := strings.Cut(after, ".")
	number, name, _ := strings.Cut(rest, ".")
	since, err := strconv.ParseInt(number, 10, 64)
	if err != nil || why != wire.HiveOff && why != wire.HiveSilent || !wire.ValidName(name) {
		return Rank{}, wire.Invalid("after", "after must be what next was")
	}
	return Rank{why, since, name}, nil
}

// Page is what is asked of the fleet.
type Page struct {
	Select map[string]string
	After  Rank
	Lines  int // at most; 0 for the counts alone
	Bytes  int // of the reply, at most
}

// envelope is the most that a reply takes beside its lines, in bytes.
const envelope = 440

// Fleet tells how the hives are at a time, by the clock that dates revisions.
func (c *Census) Fleet(p Page, at time.Time) wire.Fleet {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := wire.Fleet{Worst: []wire.FleetLine{}}
	selected, now := selectionOf(p.Select), at.UnixNano()
	first := top{n: p.Lines + 1} // one more tells that there is a next page
	for _, h := range c.all() {
		taken, doubt := selected.takes(h)
		if !taken {
			continue
		}
		if r, listed := h.count(&f, now, doubt); listed && p.Lines > 0 && r.compare(p.After) > 0 {
			first.add(r)
		}
	}
	first.cut()
	size := envelope
	for i, r := range first.ranks {
		h := c.byName[r.name]
		longer := f
		var encoded []byte // encoding cannot fail: the texts were decoded
		if r.isNotice() {
			notice := h.noticeLine(now)
			longer.Notices = append(longer.Notices, notice)
			encoded, _ = json.Marshal(notice)
		} else {
			_, doubt := selected.takes(h)
			line := h.line(h.judge(now, doubt))
			longer.Worst = append(longer.Worst, line)
			encoded, _ = json.Marshal(line)
		}
		if size += len(encoded) + len(","); i == p.Lines || i > 0 && size > p.Bytes {
			f.Next = first.ranks[i-1].String()
			break
		}
		f = longer
	}
	return f
}

// count adds a hive to the counts of f, and returns its rank if it is to be listed.
func (h *hive) count(f *wire.Fleet, now int64, doubtLabels bool) (r Rank, listed bool) {
	if h.revision != 0 {
		f.Hives++
		switch v := h.judge(now, doubtLabels); v.why {
		case wire.HiveOff:
			f.Off++
			return Rank{v.why, v.since, h.name}, true
		case wire.HiveSilent:
			f.Silent++
			return Rank{v.why, v.since, h.name}, true
		}
		f.InSync++
	}
	why := h.notice(now)
	switch why {
	case wire.NoticeRunningUndeclared:
		f.RunningUndeclared++
	case wire.NoticeWarning:
		f.Warnings++
	case wire.NoticeUndeclared:
		f.Undeclared++
	default:
		return Rank{}, false
	}
	return noticeRank(why, h.name), true
}

// top keeps the first n of many ranks without sorting all.
type top struct {
	n     int
	ranks []Rank
	full  bool // the first n are in order, and nothing behind them is wanted
}

func (t *top) add(r Rank) {
	if t.full && r.compare(t.ranks[t.n-1]) > 0 {
		return
	}
	if t.ranks = append(t.ranks, r); len(t.ranks) == 2*t.n {
		t.cut()
	}
}

func (t *top) cut() {
	slices.SortFunc(t.ranks, Rank.compare)
	if t.full = len(t.ranks) >= t.n; t.full {
		t.ranks = t.ranks[:t.n]
	}
}
