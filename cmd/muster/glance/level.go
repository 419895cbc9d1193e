package glance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"

	"muster/internal/health"
	"muster/internal/release"
	"muster/internal/server/level"
	"muster/runtime/spec"
	"muster/wire"
)

const levelCommand = "muster server level"

// level returns the highest level that the survey has found.
func (s *survey) level() release.State {
	highest := s.storedLevel
	for _, r := range s.reports {
		if r.Level.Level > highest.Level {
			highest = r.Level
		}
	}
	return highest
}

// hasOnlyOlder reports whether there are replicas, and all of them run older releases.
func (s *survey) hasOnlyOlder() bool {
	var all, older int
	for _, fn := range s.functions {
		for _, n := range fn.versions {
			all += n
		}
		for _, n := range fn.older {
			older += n
		}
	}
	return all > 0 && older == all
}

// fetchLevel reads the level from its bucket, because released replicas do not report it. Only an admin
// may do that. The result is zero otherwise, and the replicas are still shown as outdated.
func (p *Poller) fetchLevel(ctx context.Context) release.State {
	if p.storedLevel != nil {
		return *p.storedLevel
	}

	// A node gives the connection of status no access to buckets.
	nc, err := p.dial(nats.Name(levelCommand), nats.Timeout(requestTimeout), nats.ErrorHandler(p.onAsyncError))
	if err != nil {
		return release.State{}
	}
	defer nc.Close()

	var stored level.Record
	err = p.attempt(ctx, wire.APIMessageGet(level.Stream), func(ctx context.Context) (err error) {
		stored, err = level.Read(ctx, nc)
		return err
	})
	if err == nil || errors.Is(err, errNotPermitted) {
		p.storedLevel = &release.State{Level: stored.Level}
	}
	return release.State{Level: stored.Level}
}

// levelFindings reports the replicas that are below the level or cannot read it, and a level that does not rise.
func (s *survey) levelFindings() (all []spec.Finding) {
	add := func(name, state string, grade spec.Grade, detail string) {
		f := spec.Finding{Name: name, State: state, Grade: grade, Detail: detail, More: levelCommand}
		if !slices.Contains(all, f) {
			all = append(all, f)
		}
	}

	current := s.level()
	for _, fn := range s.functions {
		for _, metadata := range fn.olderMetadata {
			if current.Level > max(release.Of(metadata), release.Ungated) {
				detail := fmt.Sprintf("it runs %s, which cannot handle the data of level %d; upgrade or stop it", release.Older(metadata), current.Level)
				add(cmp.Or(s.nameOf(metadata[health.ReplicaKey]), fn.function), "too old", spec.Faulty, detail)
			}
		}
	}

	for _, r := range s.reports {
		if r.Level.Level == 0 && r.Level.Waiting != "" {
			add("level", stateUnchecked, spec.InProgress, r.Level.Obstacle())
		}
	}

	switch {
	case current.Held:
		add("level", "held", spec.InProgress, current.Obstacle())
	case current.Waiting != "":
		add("level", "waiting", spec.InProgress, current.Obstacle())
	}
	return all
}

// nameOf returns the node or the host of a replica, or "" if it has sent no report.
func (s *survey) nameOf(id string) string {
	for _, r := range s.reports {
		switch {
		case r.id != id:
		case r.Disk != nil:
			return r.Disk.Node
		default:
			return r.Host
		}
	}
	return ""
}
