package declare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/functions/declare/census"
	"muster/functions/declare/internal/diagnosis"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// lineSize is the most that a line of a list takes in a reply, in bytes.
const lineSize = 200

const (
	fleetFresh = 3 * time.Second // what is older is stale
	fleetWait  = time.Second     // for the buckets, before the answer is what was known
	listWait   = time.Second     // for the index, before a page is read without it
)

const (
	listReaders = 32     // records that such a page reads at once
	hivesKeptUp = 20_000 // the reports of so many are followed unasked, so that the first question finds little to catch up with
)

var fleetCommand = spec.Command{Examples: []string{"--select zone=b"}}

// overview answers what is asked of all hives, from a census that three indexes fill.
type overview struct {
	deps                     Deps
	census                   census.Census
	wanted, reported, labels *index.Index // labels is nil without its bucket
}

func newOverview(deps Deps) *overview {
	if deps.Now == nil {
		deps.Now = time.Now
	}
	o := &overview{deps: deps}
	var value []byte // many hives are declared alike, one after the other
	var wanted census.Declaration
	needs := needsCache{}
	o.wanted = index.New(deps.Wanted, func(r wire.Revision) {
		if !bytes.Equal(r.Value, value) {
			value, wanted = r.Value, essence(r.Value, needs)
		}
		o.census.Declare(r, wanted)
	})
	o.reported = index.New(deps.Reported, o.census.Report)
	o.reported.AtRest = hivesKeptUp / uint64(wire.ReportEvery/time.Second)
	if deps.Labels != nil {
		o.labels = index.New(deps.Labels, func(r wire.Revision) {
			if record, err := labelCodec.Decode(r.Value); err == nil {
				o.census.Label(r, record.Labels, true)
			} else {
				o.census.Label(r, nil, false)
			}
		})
	}
	return o
}

// needsCache holds [diagnosis.Needs] by config. Configs repeat across hives and revisions, and
// parsing them costs more than decoding the record.
type needsCache map[string]string

const needsCacheMax = 1024

func (c needsCache) of(config []byte) string {
	needs, cached := c[string(config)]
	if !cached {
		if len(c) == needsCacheMax {
			clear(c)
		}
		needs = diagnosis.Needs(wire.Config(config))
		c[string(config)] = needs
	}
	return needs
}

// essence is what the census keeps of a record.
func essence(record []byte, needs needsCache) census.Declaration {
	d, err := decode(record)
	if err != nil {
		return census.Declaration{}
	}
	agents := make([]census.Agent, len(d.agents))
	for i, a := range d.agents {
		agents[i] = census.Agent{Name: a.name, State: a.state, Config: wire.Config(a.config).Hash(), Replaces: a.replaces, Needs: needs.of(a.config)}
	}
	return census.DeclarationOf(agents)
}

// run keeps the census near to what is stored, until ctx ends.
func (o *overview) run(ctx context.Context) {
	var all sync.WaitGroup
	for _, x := range o.withLabels(true, o.wanted, o.reported) {
		all.Go(func() { x.Run(ctx) })
	}
	all.Wait()
}

func (o *overview) withLabels(needed bool, others ...*index.Index) []*index.Index {
	if needed && o.labels != nil {
		return append(others, o.labels)
	}
	return others
}

// list has every change in it that was acknowledged before it was asked for.
func (o *overview) list(ctx context.Context, r *spec.Request[wire.HiveQuery]) (any, error) {
	q := r.Body
	limit, err := spec.CheckPage(wire.Page{After: q.After, Limit: q.Limit}, 1)
	if err := cmp.Or(err, checkSelect(q.Select)); err != nil {
		return nil, err
	}
	limit = min(limit, o.deps.Wanted.MaxValue()/lineSize)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	read := make(chan wire.Hives, 1)
	if len(q.Select) == 0 { // after a start or a reconnect the index reads the whole fleet, and one page is read sooner
		defer time.AfterFunc(share(ctx, 4, listWait), func() {
			if page, err := o.readPage(ctx, q.After, limit); err == nil { // else the index has the last word
				read <- page
				cancel()
			}
		}).Stop()
	}
	for _, x := range o.withLabels(len(q.Select) > 0, o.wanted) {
		if err := x.Sync(ctx); len(read) > 0 {
			return <-read, nil
		} else if err != nil {
			return nil, err
		}
	}
	return o.census.List(q.Select, q.After, limit), nil
}

// readPage reads a page from the bucket. Hives that were removed make it short.
func (o *overview) readPage(ctx context.Context, after string, limit int) (wire.Hives, error) {
	keys, err := o.deps.Wanted.Keys(ctx)
	if err != nil {
		return wire.Hives{}, err
	}
	keys, next := spec.CutPage(slices.DeleteFunc(keys, func(key string) bool { return !wire.ValidName(key) }), after, limit)
	var these census.Census
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(listReaders)
	for _, hive := range keys {
		g.Go(func() error {
			r, err := store.Read(ctx, o.deps.Wanted, hive)
			if err == nil {
				these.Declare(r, essence(r.Value, needsCache{}))
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return wire.Hives{}, err
	}
	return wire.Hives{Hives: these.List(nil, "", limit).Hives, Next: next}, nil
}

// share is one of so many parts of the time that a request has left, up to a limit.
func share(ctx context.Context, parts int, limit time.Duration) time.Duration {
	if end, limited := ctx.Deadline(); limited {
		return min(limit, time.Until(end)/time.Duration(parts))
	}
	return limit
}

func (o *overview) fleet(ctx context.Context, r *spec.Request[wire.HiveQuery]) (any, error) {
	q := r.Body
	limit, badLimit := spec.CheckPage(wire.Page{Limit: cmp.Or(q.Limit, wire.FleetPageDefault)}, 1)
	after, badAfter := census.ParseRank(q.After)
	if err := cmp.Or(badLimit, badAfter, checkSelect(q.Select)); err != nil {
		return nil, err
	}
	return o.look(ctx, census.Page{Select: q.Select, After: after, Lines: limit, Bytes: o.deps.Wanted.MaxValue()})
}

// look catches up if that is quick, and judges the hives as of when all was last known: while the replica is blind, none falls silent.
func (o *overview) look(ctx context.Context, p census.Page) (wire.Fleet, error) {
	briefly, cancel := context.WithTimeout(ctx, share(ctx, 2, fleetWait))
	defer cancel()
	known, blind := time.Now(), false
	for _, x := range o.withLabels(len(p.Select) > 0, o.reported, o.wanted) { // reports first, so that none is of a revision that is not known
		if asOf, _ := x.AsOf(); !asOf.IsZero() {
			_ = x.Sync(briefly) // AsOf tells
		} else if err := x.Sync(ctx); err != nil {
			return wire.Fleet{}, err
		}
		asOf, err := x.AsOf()
		if blind = blind || err != nil; asOf.Before(known) {
			known = asOf
		}
	}
	age := time.Since(known)
	f := o.census.Fleet(p, o.deps.Now().Add(-age))
	f.AgeMS, f.Stale = age.Milliseconds(), blind || age > fleetFresh
	return f, nil
}

func (o *overview) gauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_hives", Help: "Hives that are declared, by state.", Label: "state",
		Values: []string{wire.HiveInSync, wire.HiveOff, wire.HiveSilent},
		Count: func(ctx context.Context) (map[string]int, error) {
			f, err := o.counts(ctx)
			return map[string]int{wire.HiveInSync: f.InSync, wire.HiveOff: f.Off, wire.HiveSilent: f.Silent}, err
		},
	}
}

func (o *overview) noticeGauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_hive_notices", Help: "Hives that run undeclared agents, have warnings or have no declaration.", Label: "notice",
		Values: []string{wire.NoticeRunningUndeclared, wire.NoticeWarning, wire.NoticeUndeclared},
		Count: func(ctx context.Context) (map[string]int, error) {
			f, err := o.counts(ctx)
			return map[string]int{wire.NoticeRunningUndeclared: f.RunningUndeclared, wire.NoticeWarning: f.Warnings, wire.NoticeUndeclared: f.Undeclared}, err
		},
	}
}

// counts returns the fleet without its lists, and an error if it is stale.
func (o *overview) counts(ctx context.Context) (wire.Fleet, error) {
	f, err := o.look(ctx, census.Page{})
	if f.Stale {
		err = errors.New("what is known of the hives is stale")
	}
	return f, err
}

func checkSelect(labels map[string]string) error {
	if len(labels) > wire.LabelsMax {
		return wire.Invalid("select", "select has %d labels, and a hive at most %d", len(labels), wire.LabelsMax)
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if !wire.ValidName(key) {
			return wire.Invalid("select."+key, "a key of select is not a name: it must match %s", wire.NamePattern)
		}
		if err := wire.CheckName("select."+key, labels[key]); err != nil {
			return err
		}
	}
	return nil
}
