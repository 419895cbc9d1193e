package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/repeat"
	"muster/wire"
)

// Query requests one page of one source. Without a Source, it requests the list of sources.
type Query struct {
	Filter
	Source string `json:"source,omitzero"` // a stream
	After  uint64 `json:"after,omitzero"`  // the previous page's Next
}

// Page is a part of one source, oldest first.
type Page struct {
	Sources []string `json:"sources,omitempty"`
	Entries []Entry  `json:"entries,omitempty"`
	Next    uint64   `json:"next,omitzero"` // 0 on the last page
	// Discarded says, on the first page, that the source has discarded entries that may have matched.
	Discarded string `json:"discarded,omitzero"`
}

const (
	// pageSize keeps a page below the maximum payload, even if JSON escapes every byte of its entries.
	pageSize = 350
	// pageTime is how long a node searches for the entries of one page.
	pageTime = time.Second
)

// ClassOf returns the class of the entries in a source, and false for a source of events.
func ClassOf(source string) (Class, bool) {
	for c, s := range streams {
		if s.name == source {
			return Class(c), true
		}
	}
	return 0, false
}

// OwnSources returns the sources that are not events.
func OwnSources() (names []string) {
	for _, s := range streams {
		names = append(names, s.name)
	}
	return names
}

// ReadPage answers a query. own is JetStream in the users' account, and events in that of the functions.
func ReadPage(ctx context.Context, own, events jetstream.JetStream, q Query) (p Page, err error) {
	_, isOwn := ClassOf(q.Source)
	switch {
	case isOwn:
		return readStream(ctx, own, q, true)
	case custom.IsEventStream(q.Source):
		return readStream(ctx, events, q, false)
	}
	names := events.StreamNames(ctx)
	for name := range names.Name() {
		if custom.IsEventStream(name) {
			p.Sources = append(p.Sources, name)
		}
	}
	p.Sources = append(OwnSources(), p.Sources...)
	return p, names.Err()
}

func readStream(ctx context.Context, js jetstream.JetStream, q Query, isOwn bool) (p Page, err error) {
	stream, err := js.Stream(ctx, q.Source)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return p, nil
	} else if err != nil {
		return p, fmt.Errorf("open stream %s: %w", q.Source, err)
	}
	state := stream.CachedInfo().State
	if q.After == 0 {
		p.Discarded = discarded(q, state, isOwn)
	}
	if state.Msgs == 0 || state.LastSeq <= q.After || state.LastTime.Before(q.Since) {
		return p, nil
	}
	config := jetstream.ConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: q.After + 1, HeadersOnly: !isOwn,
		AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: 10 * time.Second, Replicas: 1, MemoryStorage: true,
	}
	// No entry is stored before its time, unless the nodes' clocks differ.
	if start := q.Since.Add(-time.Minute); q.After == 0 && start.After(state.FirstTime) {
		config.DeliverPolicy, config.OptStartSeq, config.OptStartTime = jetstream.DeliverByStartTimePolicy, 0, &start
	}
	consumer, err := stream.CreateConsumer(ctx, config)
	if err != nil {
		return p, fmt.Errorf("read stream %s: %w", q.Source, err)
	}
	defer js.Conn().Publish(wire.APIConsumerDelete(q.Source, consumer.CachedInfo().Name), nil) //nolint:errcheck // it also expires
	// The consumer may be on a node that lags, so it is read up to the leader's last sequence. If events
	// were purged, that sequence may never arrive.
	isPurged := !isOwn && state.NumDeleted > 0
	if isPurged && consumer.CachedInfo().NumPending == 0 {
		return p, nil
	}
	matches, began := q.matcher(), time.Now()
	repeats := repeat.NewDetector(js.Conn(), stream.CachedInfo())
	err = pull(ctx, consumer, func(m jetstream.Msg, meta *jetstream.MsgMetadata) (more bool, err error) {
		var e Entry
		var isRepeat bool
		if isOwn {
			err = json.Unmarshal(m.Data(), &e)
		} else {
			e = ofEvent(q.Source, m.Headers().Get, meta.Timestamp)
			isRepeat, err = repeats.IsRepeat(ctx, repeat.Event{Subject: m.Subject(), Sequence: meta.Sequence.Stream, Header: m.Headers()})
		}
		if e.Action != "" && !isRepeat && matches(e) {
			p.Entries = append(p.Entries, e)
		}
		// Restored entries are stored later than their times, so only events can end at Until.
		isPast := !isOwn && !q.Until.IsZero() && meta.Timestamp.After(q.Until)
		if p.Next = meta.Sequence.Stream; p.Next >= state.LastSeq || isPast || isPurged && meta.NumPending == 0 {
			p.Next = 0
		}
		return p.Next != 0 && len(p.Entries) < pageSize && time.Since(began) < pageTime, err
	})
	if err != nil {
		return Page{}, fmt.Errorf("read stream %s: %w", q.Source, err)
	}
	return p, nil
}

// pull passes a new consumer's messages to visit, until that wants no more or fails.
//
// A consumer on another node has no responders for a moment after it is created.
// [jetstream.Consumer.Messages] ignores that reply and waits, so pull polls instead.
func pull(ctx context.Context, consumer jetstream.Consumer, visit func(jetstream.Msg, *jetstream.MsgMetadata) (more bool, err error)) error {
	for received := uint64(0); ctx.Err() == nil; {
		batch, err := consumer.FetchNoWait(pageSize)
		if err != nil {
			return err
		}
		before := received
		for m := range batch.Messages() {
			meta, err := m.Metadata()
			if received++; err != nil || meta.Sequence.Consumer != received {
				return cmp.Or(err, errors.New("a message was lost on its way from another node"))
			}
			if more, err := visit(m, meta); !more || err != nil {
				return err
			}
		}
		if received == before {
			ctxtime.Sleep(ctx, 10*time.Millisecond)
		}
	}
	return ctx.Err()
}

// discarded returns [Page.Discarded].
func discarded(q Query, state jetstream.StreamState, isOwn bool) string {
	switch {
	case state.NumDeleted > 0 && isOwn:
		return q.Source + " has discarded the oldest entries of a user that reached its limit"
	case state.NumDeleted > 0:
		return q.Source + " lacks events that were purged"
	case state.Msgs == 0 && state.LastSeq > 0 && !state.LastTime.Before(q.Since):
		return q.Source + " has discarded all its entries"
	case state.FirstSeq > 1 && state.FirstTime.After(q.Since):
		return q.Source + " has discarded the entries before " + state.FirstTime.UTC().Format(time.RFC3339)
	}
	return ""
}

// Merge passes the matching entries of the given sources to visit, oldest first. It keeps one page of
// each source in memory. ask answers a query.
func Merge(sources []string, f Filter, ask func(Query) (Page, error), visit func(source string, e Entry) error) error {
	type cursor struct {
		Query
		entries []Entry
		isLast  bool
	}
	var cursors []*cursor
	for _, source := range sources {
		cursors = append(cursors, &cursor{Query: Query{Filter: f, Source: source}})
	}
	for {
		for _, c := range cursors {
			for len(c.entries) == 0 && !c.isLast {
				page, err := ask(c.Query)
				if err != nil {
					return err
				}
				c.entries, c.After, c.isLast = page.Entries, page.Next, page.Next == 0
			}
		}
		if cursors = slices.DeleteFunc(cursors, func(c *cursor) bool { return len(c.entries) == 0 }); len(cursors) == 0 {
			return nil
		}
		oldest := slices.MinFunc(cursors, func(a, b *cursor) int { return a.entries[0].Time.Compare(b.entries[0].Time) })
		if err := visit(oldest.Source, oldest.entries[0]); err != nil {
			return err
		}
		oldest.entries = oldest.entries[1:]
	}
}
