package census

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// This file builds the reply to declare.fleet: counts over the hives, and one page of the hives
// that need attention. Those are, in order, the hives that are out of sync, those that are silent,
// and those with a notice.

// Rank is the sort key of a hive that needs attention, and serves as the page cursor. The zero
// value sorts before all hives.
type Rank struct {
	status string // wire.HiveOff, which sorts first, or wire.HiveSilent, which is also used for notices
	since  int64  // when the hive entered that status, in Unix ns; a far-future value for a notice
	name   string // name of the hive
}

func (a Rank) compare(b Rank) int {
	return cmp.Or(strings.Compare(a.status, b.status), cmp.Compare(a.since, b.since), strings.Compare(a.name, b.name))
}

// BeforeSilent returns the cursor of the page that starts with the first silent hive.
func BeforeSilent() string { return Rank{wire.HiveOff, math.MaxInt64, "z"}.String() }

// String encodes the rank as a page cursor, for the "next" field of a reply.
func (a Rank) String() string { return fmt.Sprintf("%s.%d.%s", a.status, a.since, a.name) }

// ParseRank decodes the page cursor in the "after" field of a request. An empty cursor selects the
// first page.
func ParseRank(after string) (Rank, error) {
	if after == "" {
		return Rank{}, nil
	}
	status, rest, _ := strings.Cut(after, ".")
	number, name, _ := strings.Cut(rest, ".")
	since, err := strconv.ParseInt(number, 10, 64)
	if err != nil || status != wire.HiveOff && status != wire.HiveSilent || !wire.ValidName(name) {
		return Rank{}, wire.Invalid("after", "after must be the value of next in the previous page")
	}
	return Rank{status, since, name}, nil
}

// Page is a query for [Census.Fleet].
type Page struct {
	Select map[string]string // labels that a hive must have
	After  Rank              // list only hives that sort after this cursor
	Lines  int               // maximum number of hives to list; 0 returns only the counts
	Bytes  int               // maximum size of the encoded reply; the first hive is listed regardless
}

// replyOverhead is the maximum size in bytes of an encoded reply without its listed hives.
const replyOverhead = 490

// Fleet returns the status of the selected hives as of time at. at must come from the NATS server's
// clock, because it is compared with the timestamps of stored reports.
func (c *Census) Fleet(p Page, at time.Time) wire.Fleet {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := wire.Fleet{Worst: []wire.FleetLine{}}
	sel, now := newSelector(p.Select), at.UnixNano()
	lowest := lowestRanks{n: p.Lines + 1} // the extra rank shows whether there is a next page
	for _, h := range c.sortedHives() {
		matched, corruptLabels := sel.match(h)
		if !matched {
			continue
		}
		if r, listed := h.count(&f, now, corruptLabels); listed && p.Lines > 0 && r.compare(p.After) > 0 {
			lowest.add(r)
		}
	}
	lowest.trim()
	size := replyOverhead
	for i, r := range lowest.ranks {
		h := c.byName[r.name]
		extended := f      // f plus this hive; discarded if the hive does not fit on the page
		var encoded []byte // encoding cannot fail, because all strings came from valid JSON
		if r.isNotice() {
			notice := h.noticeLine(now)
			extended.Notices = append(extended.Notices, notice)
			encoded, _ = json.Marshal(notice)
		} else {
			_, corruptLabels := sel.match(h)
			line := h.fleetLine(h.evaluate(now, corruptLabels))
			extended.Worst = append(extended.Worst, line)
			encoded, _ = json.Marshal(line)
		}
		if size += len(encoded) + len(","); i == p.Lines || i > 0 && size > p.Bytes {
			f.Next = lowest.ranks[i-1].String()
			break
		}
		f = extended
	}
	return f
}

// count adds the hive to the counts in f. If the hive needs attention, count returns its rank and
// true. now is in Unix ns, and corruptLabels means that the hive's labels cannot be decoded.
func (h *hive) count(f *wire.Fleet, now int64, corruptLabels bool) (r Rank, listed bool) {
	if h.revision != 0 { // the hive is declared
		f.Hives++
		switch v := h.evaluate(now, corruptLabels); v.status {
		case wire.HiveOff:
			f.Off++
			return Rank{v.status, v.since, h.name}, true
		case wire.HiveSilent:
			f.Silent++
			return Rank{v.status, v.since, h.name}, true
		}
		f.InSync++
	}
	kind := h.notice(now)
	switch kind {
	case wire.NoticeRunningUndeclared:
		f.RunningUndeclared++
	case wire.NoticeCrashing:
		f.Crashing++
	case wire.NoticeDataAtRisk:
		f.DataAtRisk++
	case wire.NoticeWarning:
		f.Warnings++
	case wire.NoticeUndeclared:
		f.Undeclared++
	default:
		return Rank{}, false
	}
	return noticeRank(kind, h.name), true
}

// lowestRanks selects the n lowest of many ranks without sorting them all. Call trim after the last
// add.
type lowestRanks struct {
	n     int
	ranks []Rank
	full  bool // ranks[:n] holds n sorted ranks, so any rank above ranks[n-1] can be discarded
}

func (t *lowestRanks) add(r Rank) {
	if t.full && r.compare(t.ranks[t.n-1]) > 0 {
		return
	}
	if t.ranks = append(t.ranks, r); len(t.ranks) == 2*t.n {
		t.trim()
	}
}

// trim sorts the ranks and keeps the lowest n.
func (t *lowestRanks) trim() {
	slices.SortFunc(t.ranks, Rank.compare)
	if t.full = len(t.ranks) >= t.n; t.full {
		t.ranks = t.ranks[:t.n]
	}
}
