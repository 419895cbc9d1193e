package apprun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// Logs is the command `muster app logs`.
type Logs struct {
	App              string `arg:"" help:"Name of the app."`
	Tail             *int   `short:"n" placeholder:"N" help:"Number of lines to show from each hive (default 100, or all with --run)."`
	Follow           bool   `short:"f" help:"Keep showing new output, until interrupted or until the run of --run has ended."`
	Number           *int   `name:"run" placeholder:"N" help:"Show the output of this run instead. muster app status lists the runs."`
	connection.Flags `group:"Connection:"`

	lastShown int // the newest scheduled run that has been listed
}

// Help returns the long description for `muster app logs --help`.
func (Logs) Help() string {
	return `Each line begins with its hive. For a scheduled app, it shows the latest run. If a hive does not reply, it shows the others and exits with 5. For example:

    muster app logs web --follow
    muster app logs web --run 3`
}

const (
	listInterval = 2 * time.Second // how often --follow looks for new hives and runs
	hiveTimeout  = 4 * time.Second
)

// stream is the position in one agent's log, or in one run's output.
type stream struct {
	hive    string
	prefix  string // of each line
	query   wire.LogQuery
	partial string // with a prefix: the start of a line
	failing bool   // its error has been printed
}

func (a app) fetch(ctx context.Context, s *stream) (logs wire.Logs, err error) {
	if err = a.client.Request(ctx, wire.Subject(wire.Declare, "logs", s.hive, a.name), s.query, &logs); err == nil {
		s.query.Tail, s.query.After = nil, logs.Next
	}
	return logs, err
}

// print prints a reply. With a prefix, it holds back an incomplete line while more keeps coming.
func (a app) print(s *stream, logs wire.Logs, isLast bool) {
	if logs.Skipped {
		fmt.Fprintf(a.std.Err, "muster: %ssome output is left out here\n", s.prefix)
	}
	text := s.partial + logs.Text
	if s.partial = ""; s.prefix != "" {
		var b strings.Builder
		for line := range strings.Lines(text) {
			if whole, isWhole := strings.CutSuffix(line, "\n"); isWhole || isLast || logs.Text == "" || len(line) > wire.LogBytesMax {
				b.WriteString(s.prefix + whole + "\n")
			} else {
				s.partial = line
			}
		}
		text = b.String()
	}
	if cli.Terminal(a.std.Out) != nil {
		text = screen.SafeLines(text)
	}
	fmt.Fprint(a.std.Out, text)
}

// printRest prints the output that a run has written so far.
func (a app) printRest(ctx context.Context, s *stream) error {
	for {
		logs, err := a.fetch(ctx, s)
		if err != nil {
			return err
		} else if a.print(s, logs, false); logs.Text == "" {
			return nil
		}
	}
}

// Run prints the logs.
func (c *Logs) Run(ctx context.Context, std cli.Streams) error {
	if c.Tail != nil && *c.Tail < 0 {
		return cmdio.UsageErrorf("--tail must not be negative")
	}
	return withApp(c.Flags, c.App, std, func(a app) error {
		if c.Number == nil {
			return c.printAll(ctx, a)
		}
		r, err := a.find(ctx, *c.Number)
		out := &stream{hive: r.Hive, query: wire.LogQuery{Run: r.ID, Tail: c.Tail}}
		switch {
		case err != nil:
			return err
		case r.Hive == "":
			return cli.Exit(cli.Refused, fmt.Errorf("run %d was missed, so it has no output", r.Run))
		case c.Follow && r.Ended.IsZero():
			_, err = a.follow(ctx, r.Run, out)
			return err
		}
		return a.printRest(ctx, out)
	})
}

func (c *Logs) printAll(ctx context.Context, a app) error {
	streams := map[string]*stream{}
	var listedAt time.Time
	for isFirst := true; ; isFirst = false {
		if time.Since(listedAt) >= listInterval {
			if err := c.list(ctx, a, streams, isFirst); err != nil && ctx.Err() == nil && (isFirst || !isTransient(err)) {
				return err
			}
			listedAt = time.Now()
		}
		code := 0
		for keys := range slices.Chunk(slices.Sorted(maps.Keys(streams)), caller.MaxInFlight) {
			replies := make([]wire.Logs, len(keys))
			errs := a.client.ForEachHive(ctx, len(keys), func(ctx context.Context, i int) (err error) {
				ctx, cancel := context.WithTimeout(ctx, hiveTimeout)
				defer cancel()
				replies[i], err = a.fetch(ctx, streams[keys[i]])
				return err
			})
			if a.client.Denied.Err() != nil {
				return cmp.Or(errs...)
			}
			for i, err := range errs {
				s := streams[keys[i]]
				if err == nil {
					a.print(s, replies[i], !c.Follow)
				} else if code = cli.Unavailable; !s.failing && ctx.Err() == nil {
					fmt.Fprintf(a.std.Err, "muster: %s%v\n", s.prefix, ship.Plain(err))
				}
				s.failing = err != nil
			}
		}
		if !c.Follow && code != 0 {
			return cli.Exit(code, errors.New("the logs of some hives are missing"))
		} else if !c.Follow || !ctxtime.Sleep(ctx, pollInterval) {
			return nil
		}
	}
}

// list updates streams with the hives that have the app's agent, or with the latest runs of a scheduled app.
func (c *Logs) list(ctx context.Context, a app, streams map[string]*stream, isFirst bool) error {
	status, err := a.status(ctx)
	if err != nil {
		return err
	}
	current := map[string]bool{}
	add := func(key string, s *stream) {
		if current[key] = true; streams[key] == nil {
			streams[key] = s
		}
	}
	tail := cmp.Or(c.Tail, new(wire.LogLinesDefault))
	if status.Schedule != "" {
		for _, r := range status.Runs {
			key := fmt.Sprintf("%012d", r.Run)
			if r.Kind != wire.RunSchedule || r.State != wire.RunRunning && r.ExitCode == nil {
				continue
			} else if !isFirst && r.Run <= c.lastShown && streams[key] == nil || isFirst && len(current) > 0 {
				break
			}
			if s := streams[key]; s == nil || r.Ended.IsZero() || a.printRest(ctx, s) != nil {
				add(key, &stream{hive: r.Hive, prefix: fmt.Sprintf("%s run %d | ", r.Hive, r.Run), query: wire.LogQuery{Run: r.ID, Tail: tail}})
			}
			defer func() { c.lastShown = max(c.lastShown, r.Run) }()
		}
	} else {
		hives, err := a.hives(ctx, status)
		if err != nil {
			return err
		}
		for _, hive := range hives {
			add(hive, &stream{hive: hive, prefix: hive + " | ", query: wire.LogQuery{Tail: tail}})
		}
	}
	if maps.DeleteFunc(streams, func(key string, _ *stream) bool { return !current[key] }); isFirst && len(streams) == 0 {
		fmt.Fprintf(a.std.Err, "muster: app %s has no output yet\n", a.name)
	}
	return nil
}

// hives returns the hives that run the app. A status names at most 100, so a search finds the others.
func (a app) hives(ctx context.Context, status wire.AppStatus) (hives []string, _ error) {
	listed, total := map[string]bool{}, 0
	for _, agent := range status.Agents {
		if listed[agent.Hive] = true; agent.Version != 0 && agent.State != wire.AppHiveDestroyed && agent.State != wire.AppHiveDrained && agent.State != wire.AppHiveHeldBack || agent.State == wire.AppHiveDrifted {
			hives = append(hives, agent.Hive)
		}
	}
	for _, n := range status.Counts {
		total += n
	}
	if total == len(listed) {
		return hives, nil
	}
	found, err := a.client.SearchHives(ctx, wire.HiveSearch{Select: status.Select})
	for _, h := range found {
		if !listed[h.Hive] && !h.Drained && h.Agents > 0 {
			hives = append(hives, h.Hive)
		}
	}
	return hives, err
}
