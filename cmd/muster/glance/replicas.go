package glance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"muster/internal/health"
	"muster/internal/release"
	"muster/runtime/spec"
	"muster/wire"
)

// stragglers is how long others are waited for after one replica has answered: nobody knows how many there are.
const stragglers = 120 * time.Millisecond

// served is how many replicas a function has of each version.
type served struct {
	function string
	versions map[string]int
	older    map[string]int  // replicas of older releases, by the release's name
	ids      map[string]bool // of the replicas that offer a health report
}

const (
	replicasTitle = "replicas"
	replicaList   = "nats micro ls"
)

// unresponsive is the only trace of a frozen replica: it answers no ping, but still gets requests.
var unresponsive = spec.Finding{
	Name: "some replica", State: "unresponsive", Grade: spec.Wrong, More: replicaList,
	Detail: "requests timed out and succeeded on a retry: a replica is frozen, overloaded or cut off",
}

// replicas summarizes the replicas. Answering a ping is not enough: each must report that it is ready.
func (s *survey) replicas() (spec.Summary, error) {
	sum := replicasOf(s.served)
	for _, r := range s.reports {
		f := spec.Finding{Name: cmp.Or(r.Host, r.id), Grade: spec.Wrong, More: replicaList}
		switch {
		case errors.Is(r.err, errNoReports):
			f.Name, f.State, f.Grade, f.Detail = "readiness", stateUnchecked, spec.UnderWay, r.err.Error()
		case r.err != nil:
			f.State, f.Detail = unresponsive.State, "it answers pings, but sent no health report"
		case len(r.Failing) == 1:
			f.State, f.Detail = "not ready", r.Failing[0]
		case len(r.Failing) > 1:
			f.State, f.Detail = "not ready", fmt.Sprintf("%s (and %d more in its /readyz)", r.Failing[0], len(r.Failing)-1)
		default:
			continue
		}
		if !slices.Contains(sum.Findings, f) {
			sum.Findings = append(sum.Findings, f)
		}
	}
	return sum, s.pingErr
}

// ping counts the replicas that answer.
func (e *Eye) ping(ctx context.Context, s served) error {
	sub, err := e.nc.SubscribeSync(e.nc.NewInbox())
	if err == nil {
		defer sub.Unsubscribe() //nolint:errcheck // the connection is gone then, and the subscription with it
		err = e.nc.PublishRequest(wire.Ping(s.function), sub.Subject, nil)
	}
	for wait := answerLimit; err == nil; wait = stragglers {
		next, cancel := context.WithTimeout(ctx, wait)
		var m *nats.Msg
		var replica micro.Ping
		if m, err = sub.NextMsgWithContext(next); err == nil && json.Unmarshal(m.Data, &replica) == nil {
			s.versions[replica.Version]++
			if name := release.Older(replica.Metadata); name != "" {
				s.older[name]++
			}
			if id := replica.Metadata[health.ReplicaKey]; wire.ValidName(id) {
				s.ids[id] = true
			}
		}
		cancel()
	}
	if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("ask the replicas of %s: %w", s.function, err)
}

// replicasOf names functions together that have as many replicas of a version: mostly they are the same processes.
func replicasOf(all []served) (s spec.Summary) {
	type kind struct {
		n       int
		version string
	}
	var kinds []kind
	functions := map[kind][]string{}
	for _, fn := range all {
		versions := slices.Sorted(maps.Keys(fn.versions))
		for _, version := range versions {
			k := kind{fn.versions[version], version}
			if functions[k] = append(functions[k], fn.function); len(functions[k]) == 1 {
				kinds = append(kinds, k)
			}
		}
		switch more := "nats micro ls " + wire.Service(fn.function); {
		case len(versions) == 0:
			s.Add(spec.Finding{
				Name: fn.function, State: "not served", Grade: spec.Wrong, More: more, Detail: "no replica answers; start one: muster serve " + fn.function,
			})
		case len(fn.older) > 0:
			s.Findings = append(s.Findings, spec.Finding{
				Name: fn.function, State: stateOutdated, Grade: spec.UnderWay, More: more, Detail: release.Warning(fn.older),
			})
		case len(versions) > 1:
			s.Findings = append(s.Findings, spec.Finding{
				Name: fn.function, State: "mixed", Grade: spec.UnderWay, More: more, Detail: fmt.Sprintf("%d versions serve side by side", len(versions)),
			})
		}
	}
	for _, k := range kinds {
		s.Counts = append(s.Counts, spec.Count{N: k.n, Grade: spec.Well, State: fmt.Sprintf("of %s (%s)", k.version, strings.Join(functions[k], ", "))})
	}
	return s
}
