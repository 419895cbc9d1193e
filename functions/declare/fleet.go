package declare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"muster/functions/declare/census"
	"muster/functions/declare/internal/diagnosis"
	"muster/internal/fleet"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/wire"
)

// fleetIndex serves the queries that span all hives, from memory. census holds a compact summary of
// each hive's declaration, report and labels. Each index.Index reads the changes of one KV bucket
// and passes them to census.
type fleetIndex struct {
	deps                          Deps
	census                        census.Census
	declarations, reports, labels *index.Index // labels is nil if Deps.Labels is nil
}

const (
	// fleetMaxAge is how far the index may lag behind the buckets before replies are marked stale.
	fleetMaxAge = 3 * time.Second
	// fleetSyncTimeout is how long a query waits for the index to catch up before it uses older data.
	fleetSyncTimeout = time.Second
	// backgroundSyncHives is the largest fleet whose periodic reports the index reads every few
	// seconds in the background, so that a query has little to catch up on. If reports are written
	// much faster than such a fleet writes them (Index.AtRest), background reads become rare.
	backgroundSyncHives = 20_000
)

func newFleetIndex(deps Deps) *fleetIndex {
	if deps.Now == nil {
		deps.Now = time.Now
	}
	fi := &fleetIndex{deps: deps}
	// Consecutive hives often have identical declarations, so reuse the last decoded value.
	var lastValue []byte
	var lastDecoded census.Declaration
	needs := needsCache{}
	fi.declarations = index.New(deps.Wanted, func(r wire.Revision) {
		if !bytes.Equal(r.Value, lastValue) {
			lastValue, lastDecoded = r.Value, toCensusDeclaration(r.Value, needs)
		}
		fi.census.Declare(r, lastDecoded)
	})
	fi.reports = index.New(deps.Reported, fi.census.Report)
	fi.reports.AtRest = backgroundSyncHives / uint64(wire.ReportEvery/time.Second) // writes per second
	if deps.Labels != nil {
		fi.labels = index.New(deps.Labels, func(r wire.Revision) {
			record, _ := fleet.DecodeLabels(r.Value) // nil if it is unreadable or deleted
			fi.census.SetLabels(r, record)
		})
	}
	return fi
}

// needsCache maps the config of an agent to the hive features that the config requires, as returned
// by [diagnosis.Needs]. Configs repeat across hives and revisions, and parsing them costs more than
// decoding the declaration.
type needsCache map[string]string

const needsCacheMax = 1024

func (c needsCache) get(config []byte) string {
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

// toCensusDeclaration decodes a stored declaration and reduces it to the fields that the fleet index
// needs. It returns the zero value, which stands for a corrupt declaration, if decoding fails.
func toCensusDeclaration(record []byte, needs needsCache) census.Declaration {
	d, err := fleet.DecodeDeclaration(record)
	if err != nil {
		return census.Declaration{}
	}
	agents := make([]census.Agent, len(d.Agents))
	for i, a := range d.Agents {
		agents[i] = census.Agent{Name: a.Name, State: a.State, Config: a.Config().Hash(), Replaces: a.Replaces, Needs: needs.get(a.RawConfig)}
	}
	return census.DeclarationOf(agents)
}

// run updates the fleet index in the background until ctx is done.
func (fi *fleetIndex) run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, idx := range fi.withLabels(true, fi.declarations, fi.reports) {
		wg.Go(func() { idx.Run(ctx) })
	}
	wg.Wait()
}

// withLabels returns others, followed by the labels index if that is needed and configured.
func (fi *fleetIndex) withLabels(needed bool, others ...*index.Index) []*index.Index {
	if needed && fi.labels != nil {
		return append(others, fi.labels)
	}
	return others
}

// fleet handles declare.fleet. It counts the hives that are in sync, out of sync or silent, and
// lists one page of those that need attention.
func (fi *fleetIndex) fleet(ctx context.Context, r *spec.Request[wire.HiveQuery]) (any, error) {
	q := r.Body
	limit, limitErr := spec.CheckPage(wire.Page{Limit: cmp.Or(q.Limit, wire.FleetPageDefault)}, 1)
	after, afterErr := census.ParseRank(q.After)
	if err := cmp.Or(limitErr, afterErr, checkSelect(q.Select)); err != nil {
		return nil, err
	}
	return fi.queryFleet(ctx, census.Page{Select: q.Select, After: after, Lines: limit, Bytes: fi.deps.Wanted.MaxValue()})
}

// search handles the request declare.search.
func (fi *fleetIndex) search(ctx context.Context, r *spec.Request[wire.HiveSearch]) (_ any, err error) {
	q := r.Body
	q.Limit, err = spec.CheckPage(wire.Page{After: q.After, Limit: cmp.Or(q.Limit, wire.FleetPageDefault)}, 1)
	if err := cmp.Or(err, checkSelect(q.Select)); err != nil {
		return nil, err
	}
	age, stale, err := fi.catchUp(ctx, true)
	if err != nil {
		return nil, err
	}
	page := fi.census.Search(q, fi.deps.Wanted.MaxValue(), fi.deps.Now().Add(-age))
	page.Stale = stale
	return page, nil
}

// queryFleet returns one page of the fleet's status.
func (fi *fleetIndex) queryFleet(ctx context.Context, p census.Page) (wire.Fleet, error) {
	age, stale, err := fi.catchUp(ctx, len(p.Select) > 0)
	if err != nil {
		return wire.Fleet{}, err
	}
	f := fi.census.Fleet(p, fi.deps.Now().Add(-age))
	f.AgeMS, f.Stale = age.Milliseconds(), stale
	return f, nil
}

// catchUp gives the in-memory index a short time to catch up with the buckets, and returns how long
// ago it was up to date. If the index has never been loaded, it may wait up to the deadline of ctx.
//
// Callers measure the age of each hive's report at the time when the index was last up to date. Measured
// at the current time, every hive would appear silent whenever this replica cannot read the buckets.
func (fi *fleetIndex) catchUp(ctx context.Context, withLabels bool) (age time.Duration, stale bool, err error) {
	// Allow half of the remaining time, but at most fleetSyncTimeout.
	shortCtx, cancel := context.WithTimeout(ctx, deadlineShare(ctx, 2, fleetSyncTimeout))
	defer cancel()
	syncedAt, syncFailed := time.Now(), false
	// Read the reports first and the declarations second, so that no report refers to a revision of
	// a declaration that the index lacks.
	for _, idx := range fi.withLabels(withLabels, fi.reports, fi.declarations) {
		if asOf, _ := idx.AsOf(); !asOf.IsZero() { // zero if idx was never up to date
			_ = idx.Sync(shortCtx) // the next call of AsOf returns the error of a failed read
		} else if err := idx.Sync(ctx); err != nil {
			return 0, false, err
		}
		asOf, err := idx.AsOf()
		if syncFailed = syncFailed || err != nil; asOf.Before(syncedAt) {
			syncedAt = asOf
		}
	}
	age = time.Since(syncedAt)
	return age, syncFailed || age > fleetMaxAge, nil
}

// stateGauge defines the Prometheus gauge of hives by sync state.
func (fi *fleetIndex) stateGauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_hives", Help: "Number of declared hives, by sync state (off means out of sync).", Label: "state",
		Values: []string{wire.HiveInSync, wire.HiveOff, wire.HiveSilent},
		Count: func(ctx context.Context) (map[string]int, error) {
			f, err := fi.counts(ctx)
			return map[string]int{wire.HiveInSync: f.InSync, wire.HiveOff: f.Off, wire.HiveSilent: f.Silent}, err
		},
	}
}

// noticeGauge defines the Prometheus gauge of hives with a notice.
func (fi *fleetIndex) noticeGauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_hive_notices", Help: "Number of hives with a notice, such as undeclared or crashing agents.", Label: "notice",
		Values: []string{wire.NoticeRunningUndeclared, wire.NoticeCrashing, wire.NoticeDataAtRisk, wire.NoticeWarning, wire.NoticeUndeclared},
		Count: func(ctx context.Context) (map[string]int, error) {
			f, err := fi.counts(ctx)
			return map[string]int{
				wire.NoticeRunningUndeclared: f.RunningUndeclared, wire.NoticeCrashing: f.Crashing, wire.NoticeDataAtRisk: f.DataAtRisk,
				wire.NoticeWarning: f.Warnings, wire.NoticeUndeclared: f.Undeclared,
			}, err
		},
	}
}

// counts returns the fleet's counts without listing any hives. It fails if the index is stale, so
// that the gauges are absent rather than wrong.
func (fi *fleetIndex) counts(ctx context.Context) (wire.Fleet, error) {
	f, err := fi.queryFleet(ctx, census.Page{})
	if f.Stale {
		err = errors.New("the fleet index is stale")
	}
	return f, err
}
