package glance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"muster/internal/health"
	"muster/runtime/ask"
	"muster/wire"
)

// survey is what one poll learned from the replicas and from JetStream. Several sections share it.
type survey struct {
	served  []served
	pingErr error
	reports []replicaReport // by id

	// dead is the one stream that operators and readers may inspect themselves. It also shows
	// the state of the servers when no replica reports.
	dead    *jetstream.StreamInfo
	deadErr error
}

// replicaReport is a replica's report, or the reason why there is none.
type replicaReport struct {
	health.Report
	id  string
	err error
}

// errNoReports says that a replica cannot be asked for its report. That is no fault of the replica.
var errNoReports = errors.New("a NATS user predates this release: run muster perms again, reload the servers and restart the replicas")

func (e *Eye) takeSurvey(ctx context.Context) *survey {
	s := &survey{served: make([]served, len(e.functions))}
	var requests sync.WaitGroup
	defer requests.Wait()
	requests.Go(func() { s.dead, s.deadErr = e.deadStream(ctx) })

	var pings errgroup.Group
	for i, name := range e.functions {
		s.served[i] = served{function: name, versions: map[string]int{}, older: map[string]int{}, ids: map[string]bool{}}
		pings.Go(func() error {
			return e.try(ctx, wire.Ping(name), func(ctx context.Context) error { return e.ping(ctx, s.served[i]) })
		})
	}
	s.pingErr = pings.Wait()

	ids := map[string]bool{}
	for _, fn := range s.served {
		maps.Copy(ids, fn.ids)
	}
	s.reports = make([]replicaReport, len(ids))
	for i, id := range slices.Sorted(maps.Keys(ids)) {
		requests.Go(func() { s.reports[i] = e.report(ctx, id) })
	}
	return s
}

func (e *Eye) report(ctx context.Context, id string) replicaReport {
	r, subject, began := replicaReport{id: id}, wire.ReplicaHealth(id), time.Now()
	r.err = e.try(ctx, subject, func(ctx context.Context) error { return ask.Send(ctx, e.nc, subject, nil, nil, &r.Report) })
	noResponders := errors.Is(r.err, wire.ErrSilent) && time.Since(began) < answerLimit
	if noResponders || errors.Is(r.err, errNotPermitted) {
		r.err = errNoReports
	}
	return r
}

func (e *Eye) deadStream(ctx context.Context) (info *jetstream.StreamInfo, err error) {
	js, err := jetstream.New(e.nc)
	if err != nil {
		return nil, fmt.Errorf("set up JetStream: %w", err)
	}
	err = e.try(ctx, wire.APIStreamInfo(wire.StreamDead), func(ctx context.Context) error {
		stream, err := js.Stream(ctx, wire.StreamDead)
		if err != nil {
			return fmt.Errorf("inspect stream %s: %w", wire.StreamDead, err)
		}
		info = stream.CachedInfo()
		return nil
	})
	return info, err
}

// streams lists every observation of a stream.
func (s *survey) streams() (all []health.Stream) {
	for _, r := range s.reports {
		all = append(all, r.Streams...)
	}
	if s.deadErr == nil {
		all = append(all, health.StreamOf(s.dead))
	}
	return all
}

// pendingUpgrade returns the upgrade step without which no replica can report, or "" if there is none.
func (s *survey) pendingUpgrade() string {
	switch {
	case slices.ContainsFunc(s.reports, func(r replicaReport) bool { return !errors.Is(r.err, errNoReports) }):
		return ""
	case len(s.reports) > 0:
		return errNoReports.Error()
	case slices.ContainsFunc(s.served, func(fn served) bool { return len(fn.older) > 0 }):
		return "the replicas predate this release: upgrade them"
	}
	return ""
}
