package glance

import (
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
	"golang.org/x/sync/errgroup"

	"muster/runtime/spec"
	"muster/wire"
)

// stragglers is how long others are waited for after one replica has answered: nobody knows how many there are.
const stragglers = 120 * time.Millisecond

// served is how many replicas a function has of each version.
type served struct {
	function string
	versions map[string]int
}

func (e *Eye) replicas(ctx context.Context, fns []spec.Function) (spec.Summary, error) {
	all := make([]served, len(fns))
	var g errgroup.Group
	for i, fn := range fns {
		all[i] = served{fn.Name, map[string]int{}}
		g.Go(func() error {
			return e.try(ctx, wire.Ping(fn.Name), func(ctx context.Context) error { return e.ping(ctx, all[i]) })
		})
	}
	err := g.Wait()
	return replicasOf(all), err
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
