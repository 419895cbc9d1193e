package join

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"golang.org/x/sync/errgroup"

	"muster/functions/join/machine"
	"muster/runtime/store"
	"muster/wire"
)

// rollCall holds what sleds announce against the records of their racks, in every replica. Nobody drives a rack that has joined, and yet
// a sled that was removed may come back at any time.
//
// A rack in which all is well costs nothing: its record is read when there is news of its sleds, and while one has not the highest epoch
// that is known of it. No removed sled has.
type rollCall struct {
	f     *function
	came  chan wire.Revision
	sleds map[wire.Baseboard]answered
	racks map[string]*called // by rack id
}

// answered is a sled's last announcement.
type answered struct {
	wire.Identity

	at time.Time
}

func (a answered) rack() (id string, epoch uint64) {
	if a.RackID != nil {
		id = *a.RackID
	}
	if a.CommittedEpoch != nil {
		epoch = *a.CommittedEpoch
	}
	return id, epoch
}

// called is a rack that sleds have named.
type called struct {
	name     string    // "": no record was found
	sought   time.Time // for one
	epoch    uint64    // the highest that was committed
	expunged []wire.Baseboard
	due      bool
}

const (
	callEvery = 500 * time.Millisecond
	heardFor  = 15 * time.Second // sleds announce themselves every 10 s
	seekEvery = time.Minute
	callQueue = 1024
)

func newRollCall(f *function) *rollCall {
	c := &rollCall{f: f, sleds: map[wire.Baseboard]answered{}, racks: map[string]*called{}}
	if f.racks != nil {
		c.came = make(chan wire.Revision, callQueue)
	}
	return c
}

// hear takes an announcement. One that finds no room is said again.
func (c *rollCall) hear(r wire.Revision) {
	select {
	case c.came <- r:
	default:
	}
}

func (c *rollCall) run(ctx context.Context) {
	var next <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-c.came:
			if c.note(r, c.f.Now()); next == nil {
				next = time.After(callEvery)
			}
		case <-next:
			if next = nil; c.call(ctx, c.f.Now()) {
				next = time.After(callEvery)
			}
		}
	}
}

func (c *rollCall) note(r wire.Revision, now time.Time) {
	is := answered{at: now}
	if json.Unmarshal(r.Value, &is.Identity) != nil || is.Baseboard.Check() != nil || wire.SledKey(is.Baseboard) != r.Key {
		return
	}
	was := c.sleds[is.Baseboard]
	c.sleds[is.Baseboard] = is
	id, epoch := is.rack()
	if before, _ := was.rack(); before != id && c.racks[before] != nil {
		c.racks[before].due = true
	}
	if id == "" {
		return
	}
	rack := c.racks[id]
	if rack == nil {
		rack = &called{}
		c.racks[id] = rack
	}
	changed := rack.epoch != 0 && epoch > rack.epoch || is.Hive != was.Hive || is.Hive != "" && is.Started != was.Started
	rack.due = rack.due || was.at.IsZero() && epoch != 0 || changed
	rack.epoch = max(rack.epoch, epoch)
}

// call looks at the racks that are due, and tells whether there were any.
func (c *rollCall) call(ctx context.Context, now time.Time) (some bool) {
	maps.DeleteFunc(c.sleds, func(_ wire.Baseboard, a answered) bool { return now.Sub(a.at) > heardFor })
	of := map[string][]wire.Identity{}
	for _, a := range c.sleds {
		if id, epoch := a.rack(); id != "" {
			of[id] = append(of[id], a.Identity)
			c.racks[id].due = c.racks[id].due || epoch < c.racks[id].epoch
		}
	}
	maps.DeleteFunc(c.racks, func(id string, _ *called) bool { return of[id] == nil })
	if c.seek(ctx, now) != nil {
		return true
	}
	var all errgroup.Group
	all.SetLimit(readers)
	for id, rack := range c.racks {
		if rack.name != "" && (rack.due || len(c.heard(rack.expunged)) > 0) {
			some = true
			all.Go(func() error { return store.Try(func() error { return c.look(ctx, id, rack, of[id]) }) })
		}
	}
	if err := all.Wait(); err != nil {
		c.f.log.Debug("sleds were not held against their rack, it will be tried again", "cause", err)
	}
	return some
}

// heard lists those of some sleds that announce themselves.
func (c *rollCall) heard(sleds []wire.Baseboard) []wire.Baseboard {
	return slices.DeleteFunc(slices.Clone(sleds), func(b wire.Baseboard) bool { return c.sleds[b].at.IsZero() })
}

// seek finds the names of racks that are due.
func (c *rollCall) seek(ctx context.Context, now time.Time) error {
	if !slices.ContainsFunc(slices.Collect(maps.Values(c.racks)), func(r *called) bool {
		return r.due && r.name == "" && now.Sub(r.sought) > seekEvery
	}) {
		return nil
	}
	all, err := c.f.rivals(ctx, "")
	if err != nil {
		return err
	}
	for _, rack := range c.racks {
		rack.sought = now
	}
	for _, r := range all {
		if rack := c.racks[r.RackID]; rack != nil {
			rack.name = r.Name
		}
	}
	return nil
}

// look notes the hives of a rack, and tells those to forget it who are no members. sleds say that they are of it.
func (c *rollCall) look(ctx context.Context, id string, rack *called, sleds []wire.Identity) error {
	view, err := c.f.racks.View(ctx, rack.name)
	if err != nil {
		return err
	}
	base := view.Doc
	if rack.expunged = nil; base.RackID != id {
		rack.name = ""
		return nil
	}
	c.f.ensureCompletion(rack.name, base)
	if base.Clone().Hosts(sleds) {
		if err := c.f.amend(ctx, rack.name, func(doc *machine.Record) bool { return doc.Hosts(sleds) }); err != nil {
			return err
		}
	}
	if rack.due = base.Change != nil && base.State == machine.Committing; base.Unchangeable() != nil { // who is expunged is not known before
		return nil
	}
	rack.epoch, rack.expunged = max(rack.epoch, *base.LastCommitted), base.Expunged
	strays := c.heard(base.Expunged)
	for _, s := range sleds {
		if !slices.Contains(strays, s.Baseboard) {
			strays = append(strays, s.Baseboard)
		}
	}
	return c.f.dismiss(ctx, rack.name, base, slices.DeleteFunc(strays, func(b wire.Baseboard) bool { return !base.Stray(b) }))
}

func (f *function) dismiss(ctx context.Context, rack string, base *machine.Record, strays []wire.Baseboard) error {
	if len(strays) == 0 {
		return nil
	}
	answers, err := f.askAll(ctx, rack, base.Dismiss(strays))
	if err != nil {
		return err
	}
	for _, a := range answers {
		if a.Err == nil {
			f.log.Info("a sled that is no member has forgotten the rack", "rack", rack, "sled", a.From)
		}
	}
	return f.amend(ctx, rack, func(doc *machine.Record) bool { return doc.Dismissed(base, answers) })
}

// amend changes a record on nobody's request.
func (f *function) amend(ctx context.Context, rack string, change func(*machine.Record) bool) error {
	_, err := f.racks.Update(ctx, rack, store.Origin{}, func(doc *machine.Record, revision uint64) (bool, error) {
		return doc.Dated(revision, func() (bool, error) { return change(doc), nil })
	})
	return err
}
