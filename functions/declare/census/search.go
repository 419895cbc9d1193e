package census

import (
	"strings"
	"time"

	"muster/wire"
)

// maxFoundSize is an upper bound on the encoded size of a [wire.HiveFound] without its labels and
// version, in bytes.
const maxFoundSize = 350 + 6*wire.FleetErrorMax

// Search returns one page of the hives that match q, with their state as of the NATS server's time
// at. q.Limit must be positive. A page of more than one hive has at most maxBytes when encoded.
func (c *Census) Search(q wire.HiveSearch, maxBytes int, at time.Time) wire.HivesFound {
	c.mu.Lock()
	defer c.mu.Unlock()
	page, size := wire.HivesFound{Hives: []wire.HiveFound{}}, replyOverhead
	sel, name := newSelector(q.Select), strings.ToLower(q.Name)
	for _, h := range c.sortedHives() {
		matched, _ := sel.match(h)
		if !matched || h.empty() || name != "" && !strings.Contains(strings.ToLower(h.name), name) {
			continue
		}
		if page.Total++; h.name <= q.After || page.Next != "" {
			continue
		}
		if size += maxFoundSize; h.labels != nil {
			size += 2 * len(h.labels.tokens)
		}
		if h.report != nil {
			size += 6 * len(h.report.version)
		}
		if n := len(page.Hives); n == q.Limit || n > 0 && size > maxBytes {
			page.Next = page.Hives[n-1].Hive
		} else {
			page.Hives = append(page.Hives, h.found(at.UnixNano()))
		}
	}
	return page
}

// found describes the hive as of now, in Unix ns.
func (h *hive) found(now int64) wire.HiveFound {
	f := wire.HiveFound{Hive: h.name, State: wire.HiveUndeclared, Agents: int(h.desired.count), Labels: map[string]string{}}
	if h.labels != nil {
		for label := range strings.FieldsSeq(h.labels.tokens) {
			key, value, _ := strings.Cut(label, "=")
			f.Labels[key] = value
		}
	}
	if h.report != nil {
		f.LastReport, f.Version = time.Unix(0, h.report.storedAt).UTC(), h.report.version
	}
	f.Drained = h.labels != nil && h.labels.drained
	f.LabelsUnreadable = h.labels != nil && h.labels.unreadable
	switch {
	case h.revision != 0:
		result := h.evaluate(now, f.LabelsUnreadable)
		if f.State = result.status; f.State != wire.HiveInSync {
			line := h.fleetLine(result)
			f.Error, f.Since = line.Error, line.Since
		}
	case f.LabelsUnreadable:
		f.Error = h.fleetLine(syncStatus{corruptBucket: wire.BucketLabels}).Error
	case h.report != nil && !h.report.readable:
		f.Error = h.fleetLine(syncStatus{corruptBucket: wire.BucketReported}).Error
	}
	if h.revision == 0 && h.report == nil {
		f.Since = time.Unix(0, h.labels.storedAt).UTC()
	}
	if f.Error == "" && h.revision == 0 && h.report != nil && h.notice(now) == "" && h.notice(h.report.storedAt) == wire.NoticeRunningUndeclared {
		f.Error = "its last report listed running agents that are not declared"
	}
	if f.Error == "" {
		switch h.notice(now) {
		case wire.NoticeRunningUndeclared:
			f.Error = "it runs agents that are not declared"
		case wire.NoticeCrashing, wire.NoticeDataAtRisk:
			n := h.noticeLine(now)
			if f.Error = n.Warning; !strings.HasPrefix(f.Error, n.Agents[0]+": ") {
				f.Error = truncate(strings.Join(n.Agents, ", ") + ": " + n.Warning)
			}
		}
	}
	return f
}
