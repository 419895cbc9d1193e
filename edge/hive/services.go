package hive

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/wire"
)

// This file watches the services whose addresses running agents hold. That keeps the last known
// addresses current for a start during an outage, and finds the agents whose address is gone.

const (
	servicePollInterval = 5 * time.Second
	// goneAfter is how long an address must be missing, so that the restart of a backend is no finding.
	goneAfter = 15 * time.Second
)

// serviceWatch is the state of the polling.
type serviceWatch struct {
	nextAt time.Time                         // zero while a poll is in progress
	gone   map[string]map[string]goneAddress // by agent and service
}

type goneAddress struct {
	text  string
	since time.Time
}

// pollServices starts a poll if one is due.
func (h *Hive) pollServices(ctx context.Context) {
	if h.runner == nil || h.services.nextAt.IsZero() || h.now().Before(h.services.nextAt) {
		return
	}
	users := h.plan.ServiceUsers()
	if h.services.nextAt = (time.Time{}); len(users) == 0 {
		h.finishPoll(nil)
		return
	}
	h.tasks.Go(func() {
		answers, held := map[string]wire.Answer{}, map[string]map[string]string{}
		lookup := func(ctx context.Context, service string) (wire.Answer, error) {
			if _, isKnown := answers[service]; !isKnown {
				answers[service], _ = h.source.Lookup(ctx, service) // an empty answer is inconclusive
			}
			return answers[service], nil
		}
		for name, spec := range users {
			held[name], _ = h.runner.Assets(name).Resolve(ctx, spec, lookup) // the next start reports errors
		}
		h.post(ctx, func() { h.finishPoll(held) })
	})
}

// finishPoll takes the results of [assets.Cache.Resolve], by agent.
func (h *Hive) finishPoll(held map[string]map[string]string) {
	w, now := &h.services, h.now()
	w.nextAt = now.Add(servicePollInterval)
	maps.DeleteFunc(w.gone, func(name string, _ map[string]goneAddress) bool { return held[name] == nil })
	for name, services := range held {
		for service, text := range services {
			earlier, wasGone := w.gone[name][service]
			switch {
			case text == "":
				delete(w.gone[name], service)
			case wasGone:
				w.gone[name][service] = goneAddress{text, earlier.since}
			case w.gone[name] == nil:
				w.gone[name] = map[string]goneAddress{service: {text, now}}
			default:
				w.gone[name][service] = goneAddress{text, now}
			}
			if wasGone && (text == "" || now.Sub(earlier.since) < goneAfter+2*servicePollInterval) {
				h.plan.ScheduleReport(now)
			}
		}
	}
}

// describe adds the addresses that are gone to a report.
func (w *serviceWatch) describe(r *wire.Report, now time.Time) {
	for name, services := range w.gone {
		var texts []string
		for _, service := range slices.Sorted(maps.Keys(services)) {
			if g := services[service]; now.Sub(g.since) >= goneAfter {
				texts = append(texts, g.text)
			}
		}
		if a := r.Agents[name]; a.Observed != nil && texts != nil {
			a.GoneAddress = strings.Join(texts, "; ")
			a.Warning = strings.TrimSuffix(a.GoneAddress+"; "+a.Warning, "; ")
			r.Agents[name] = a
		}
	}
}
