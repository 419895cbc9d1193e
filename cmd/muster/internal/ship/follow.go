package ship

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// Follower shows the progress of one app.
type Follower struct {
	Request Request
	Out     io.Writer
	App     string
	Version int  // the version that should become good; 0 for whichever is the newest
	Removed bool // the app should disappear instead

	display   *progress.Painter
	explained bool // the failure has been printed
}

const (
	pollInterval = 250 * time.Millisecond
	pollTimeout  = 5 * time.Second
	// maxFirstFailures is the number of failed requests after which a Follower that has never had a
	// reply gives up. After a reply, it outlasts any outage.
	maxFirstFailures = 5
	failedLines      = 20
)

// Run returns when the app has settled. Its error has the exit code [cli.Conflict] if the version has
// not become good, or is failing on a hive.
func (f *Follower) Run(ctx context.Context) error {
	f.display = progress.NewPainter(f.Out)
	var last progress.State
	for failures := 0; ; {
		var s wire.AppStatus
		err := f.request(ctx, wire.Subject(wire.App, "status", f.App), nil, &s)
		switch e := wire.AsError(err); {
		case ctx.Err() != nil:
		case err == nil:
			if f.explain(ctx, s); s.Removed {
				f.Removed = f.Removed || f.Version == 0
			}
			last = f.stateOf(ctx, s)
			f.display.Paint(last)
			if settled, err := f.outcome(s); settled {
				return err
			}
		case e.Code == wire.AppNotFound && f.Removed:
			f.display.Paint(progress.State{Title: f.App + " removed"})
			return nil
		case e.Code == wire.CorruptRecord:
			return cli.Exit(cli.Fault, Plain(err))
		case !isTransient(err):
			return cli.Exit(cli.Refused, Plain(err))
		case last.Title != "":
			last.Notes = []string{"request failed, retrying: " + Plain(err).Error()}
			f.display.Paint(last)
		default:
			if failures++; failures == maxFirstFailures {
				return cli.Exit(cli.Unavailable, fmt.Errorf("request the status of app %s: %w", f.App, Plain(err)))
			}
		}
		if !ctxtime.Sleep(ctx, pollInterval) {
			return cli.Exit(cli.Interrupted, fmt.Errorf("interrupted; the change continues. To follow it: muster watch app %s", f.App))
		}
	}
}

func (f *Follower) request(ctx context.Context, subject string, body, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return f.Request(ctx, subject, body, reply)
}

// outcome reports whether the app has settled, and with which result.
func (f *Follower) outcome(s wire.AppStatus) (settled bool, err error) {
	fail := func(format string, args ...any) (bool, error) {
		return true, cli.Exit(cli.Conflict, errors.New(screen.Safe("app "+f.App+": "+fmt.Sprintf(format, args...))))
	}
	isWithdrawing := len(s.Versions) > 0 && s.Versions[0].State == "withdrawn"
	switch {
	case f.Removed && !s.Removed:
		return fail("it was applied again")
	case f.Removed && s.State == wire.AppDegraded && s.Counts[wire.AppHivePending] == 0:
		return fail("%s", s.Message)
	case f.Removed:
		return false, nil
	case s.Removed:
		return fail("it is being removed")
	case f.Version != 0 && s.Version > f.Version && !isWithdrawing && (s.State != wire.AppFailed || s.Good != f.Version):
		return fail("version %d has superseded version %d", s.Version, f.Version)
	case f.Version != 0 && s.Version < f.Version:
		return fail("version %d was withdrawn", f.Version)
	case s.State == wire.AppFailed, s.State == wire.AppPaused:
		return fail("%s", s.Message)
	case s.State == wire.AppWaiting && s.Hives > 0:
		return fail("%s", s.Message)
	case s.State == wire.AppDegraded && s.Good == s.Version && (s.Counts[wire.AppHiveUnhealthy] > 0 || s.Healthy == 0 && s.Counts[wire.AppHivePending] == 0):
		return fail("%s", s.Message)
	}
	// A large fleet always has silent hives, so they fail nothing. The display names them.
	return s.State == wire.AppHealthy || s.State == wire.AppWaiting || s.State == wire.AppDegraded && s.Good == s.Version && s.Counts[wire.AppHivePending] == 0, nil
}

// stateOf shows the hives that are done in the current rollout, or else the healthy ones.
func (f *Follower) stateOf(ctx context.Context, s wire.AppStatus) progress.State {
	state := progress.State{Title: fmt.Sprintf("%s %s version=%d", s.App, s.State, s.Version), Bars: []progress.Bar{{Name: "healthy", Done: min(s.Healthy, s.Hives), Total: s.Hives}}}
	if s.Down {
		state.Title += " down"
	}
	var rollout wire.RolloutStatus
	isMoving := s.State == wire.AppUpdating || s.State == wire.AppRollingBack
	if isMoving && s.Rollout != "" && f.request(ctx, wire.Subject(wire.Rollout, "status", s.Rollout), nil, &rollout) == nil && rollout.State == wire.RolloutRunning {
		state.Bars = append(state.Bars, progress.Bar{Name: "done", Done: rollout.Done, Total: rollout.Hives})
	}
	if s.Message != "" && s.State != wire.AppFailed && s.State != wire.AppRollingBack && s.State != wire.AppPaused { // the error will have that message
		state.Notes = []string{s.Message}
	}
	return state
}

// explain prints, once, on which hives the version has failed, and the end of a failed run's output.
func (f *Follower) explain(ctx context.Context, s wire.AppStatus) {
	release := slices.IndexFunc(s.Runs, func(r wire.AppRun) bool {
		return r.Kind == wire.RunRelease && r.Version == s.Version && r.State == wire.RunFailed && r.ExitCode != nil
	})
	if f.explained || len(s.Failures) == 0 && release < 0 || len(s.Versions) == 0 || s.Versions[0].State == "withdrawn" || s.State == wire.AppUpdating || f.Version != 0 && s.Version != f.Version {
		return
	}
	f.explained = true
	f.display.Keep()
	for _, h := range s.Failures {
		fmt.Fprintf(f.Out, "version %d on %s: %s\n", s.Version, screen.Safe(h.Hive), screen.Safe(h.Error))
	}
	if release >= 0 {
		f.printOutput(ctx, "release command", s.Runs[release].Hive, wire.LogQuery{Tail: new(failedLines), Run: s.Runs[release].ID})
	} else {
		f.printOutput(ctx, "failed run", s.Failures[0].Hive, wire.LogQuery{Tail: new(failedLines), Failed: true, ConfigHash: s.Versions[0].ConfigHash})
	}
}

func (f *Follower) printOutput(ctx context.Context, what, hive string, query wire.LogQuery) {
	var logs wire.Logs
	// The output is optional: the hive may be silent, or the user may not read logs.
	if wire.ValidName(hive) && f.request(ctx, wire.Subject(wire.Declare, "logs", hive, f.App), query, &logs) == nil && logs.Text != "" {
		fmt.Fprintf(f.Out, "the %s on %s ended with:\n", what, hive)
		for line := range strings.Lines(screen.SafeLines(logs.Text)) {
			fmt.Fprintln(f.Out, "  |", strings.TrimSuffix(line, "\n"))
		}
	}
}
