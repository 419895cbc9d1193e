package function

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/custom"
	"muster/internal/health"
	"muster/internal/server/role"
	"muster/wire"
)

// This file retires a function. The command deletes the function's streams itself, which only an
// admin may do. An op would need the permission to delete any stream, and would let an operator
// erase the events from which the audit is built.

// remove is the command `muster function remove`.
type remove struct {
	Named
	Data bool    `xor:"id" help:"Also delete its records, timers and events, permanently. This needs the role admin."`
	Yes  bool    `short:"y" help:"With --data, do not ask for confirmation."`
	ID   *string `xor:"id" placeholder:"ID" help:"Idempotency key. A repeat with the same id within 10 minutes is not applied again. The default is a new id."`
}

// Help is printed by muster function remove --help.
func (remove) Help() string {
	return `The nodes stop a deployed function and forget its versions. Stop the replicas of any other first. Status then no longer reports the function, and its waiting triggers, sends, fetches and effects become dead letters. Without --data its records stay, and it finds them if it starts again. If the command is interrupted, run it again.`
}

// Run removes the function.
func (c remove) Run(ctx context.Context, std cli.Streams) error {
	client, err := c.open(c.ID)
	if err != nil {
		return err
	}
	defer client.Close()
	if !c.Data {
		return client.AdviseRetry(c.keepData(ctx, std, client))
	}
	if !c.Yes && !std.Attended() {
		return cmdio.UsageErrorf("--data deletes all records of %s; confirm that with --yes", c.Function)
	}
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := c.Connection.Dial(nats.Name("muster function remove"), cancelOnDenial)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	// The server would log the denial, and list it in the audit.
	if r, err := role.ParseInbox(nc.Opts.InboxPrefix); err == nil && r.Kind != role.Admin {
		return cli.Exit(cli.Refused, fmt.Errorf("--data needs the role admin, and this user is %s; %s", r, cmdio.NothingChanged))
	}
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(c.Timeout))
	if err != nil {
		return fmt.Errorf("set up JetStream: %w", err)
	}
	confirm := func(question string) error {
		if c.Yes {
			return nil
		}
		return std.Confirm(ctx, question)
	}
	result, err := eraser{c.Function, client, js}.erase(ctx, confirm)
	if err != nil {
		return err
	}
	return printResult(std, c.Flags, result)
}

func (c remove) keepData(ctx context.Context, std cli.Streams, client *caller.Client) error {
	response, err := unregister(ctx, client, c.Function)
	if _, err := show(std, c.Named, "remove", response, err, removalTable); err != nil {
		return err
	}

	c.warnOfStatus(ctx, std, client)
	return nil
}

func removalTable(u wire.Unregistered, v reply.View, response []byte) string {
	if !u.Changed {
		return v.Reply(response)
	}
	return v.Reply(response) + "Any waiting work became dead letters, whose replays have no order: muster dead list --function " + u.Function + "\n"
}

// unregister repeats registry.remove until the function's waiting work has become dead letters. Its results are
// those of [caller.Client.Send].
func unregister(ctx context.Context, client *caller.Client, function string) ([]byte, error) {
	defer func() { client.NoResend = false }()

	for {
		var result wire.Unregistered
		response, err := client.Send(ctx, wire.Subject(wire.Registry, "remove", function), []byte("{}"))
		if err != nil || json.Unmarshal(response, &result) != nil || !result.Unfinished {
			return response, err
		}
		client.NoResend = true // copies would compete for the same work
	}
}

// dataStreams returns the streams that a function may have. The bucket is last, so that an interrupted
// deletion leaves no other stream to a new function of that name.
func dataStreams(function string) []string {
	return []string{custom.SourceStream(function), custom.EventStream(function), wire.BucketStream(custom.Bucket(function))}
}

// erased is the output of `muster function remove --data`.
type erased struct {
	wire.Unregistered
	Deleted []string `json:"deleted"` // streams
}

// eraser removes a function with its data.
type eraser struct {
	function string
	client   *caller.Client
	js       jetstream.JetStream
}

// stopped identifies one period in which a function has not run, and the data that it has left.
type stopped struct {
	lastSeen time.Time // zero if the function is not registered
	attempt  int       // of a deployed function, which runs until it is removed
	streams  []*jetstream.StreamInfo
}

// erase deletes only the data that existed when it asked for confirmation. No deletion is resent, because
// a late one could hit the stream of a function that has started since.
func (e eraser) erase(ctx context.Context, confirm func(question string) error) (result erased, err error) {
	before, err := e.observe(ctx)
	if err != nil {
		return result, err
	}
	var size int64
	for _, s := range before.streams {
		size += int64(s.State.Bytes) //nolint:gosec // a stream's size cannot overflow
	}
	if len(before.streams) > 0 {
		if err := confirm(fmt.Sprintf("Delete the records, timers and events of %s (%s)? Only a backup can bring them back.", e.function, health.FormatBytes(size))); err != nil {
			return result, err
		}
	}
	if err := e.verify(ctx, before); err != nil {
		return result, err
	}
	for isDone := false; !isDone; isDone = !result.Unfinished {
		result.Unfinished = false // a reply omits that value
		if err := e.client.Request(ctx, wire.Subject(wire.Registry, "remove", e.function), nil, &result.Unregistered); err != nil {
			return result, err
		}
	}
	// The reply may be that of an earlier attempt, after which a replica has started.
	if err := e.verify(ctx, stopped{streams: before.streams}); err != nil {
		return result, err
	}
	for _, s := range before.streams {
		if err := e.js.DeleteStream(ctx, s.Config.Name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			return result, connection.Failed(ctx, "delete stream "+s.Config.Name, fmt.Errorf("%w; keep the function stopped, and run this command again", err))
		}
		result.Changed, result.Deleted = true, append(result.Deleted, s.Config.Name)
	}
	return result, nil
}

// verify fails if the function has run since it was observed as want.
func (e eraser) verify(ctx context.Context, want stopped) error {
	now, err := e.observe(ctx)
	isSame := func(a, b *jetstream.StreamInfo) bool {
		return a.Config.Name == b.Config.Name && a.Created.Equal(b.Created)
	}
	if err == nil && (!now.lastSeen.Equal(want.lastSeen) || now.attempt != want.attempt || !slices.EqualFunc(now.streams, want.streams, isSame)) {
		return cli.Exit(cli.Conflict, fmt.Errorf("the function %s has changed in the meantime; no data was deleted", e.function))
	}
	return err
}

// probeTimeout is how long a replica has to reveal itself.
const probeTimeout = time.Second

// observe fails if the function is running outside the nodes.
func (e eraser) observe(ctx context.Context) (s stopped, err error) {
	for _, name := range dataStreams(e.function) {
		stream, err := e.js.Stream(ctx, name)
		if err == nil {
			s.streams = append(s.streams, stream.CachedInfo())
		} else if !errors.Is(err, jetstream.ErrStreamNotFound) {
			return s, connection.Failed(ctx, "inspect stream "+name, err)
		}
	}
	var status wire.FunctionStatus
	if err := e.client.Request(ctx, wire.Subject(wire.Registry, "status", e.function), nil, &status); err != nil && !caller.HasCode(err, wire.RecordNotFound) {
		return s, err
	}
	if status.Deployment != nil && !slices.ContainsFunc(status.Versions, isExternal) {
		s.attempt = status.Deployment.Attempt
		return s, nil
	}
	// After an outage of the registry, a running replica has no recent report.
	probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err := e.js.Conn().RequestWithContext(probeCtx, wire.Subject(e.function, "schema"), nil); err == nil || status.Replicas > 0 {
		return s, cli.Exit(cli.Conflict, fmt.Errorf("the function %s is running, or was within the last %v; stop all its replicas first. No data was deleted", e.function, custom.ReportLifetime))
	}
	s.lastSeen = status.LastSeen
	return s, nil
}
