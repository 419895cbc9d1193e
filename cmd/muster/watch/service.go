package watch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/functions/resolve"
	"muster/internal/server/users"
	"muster/wire"
)

// service is the command `muster watch service`. It prints the backends of a service whenever they
// change.
type service struct {
	connection.Flags
	causesFlag        // --causes: also print who caused each change of the service's definition
	Name       string `arg:"" help:"Name of the service."`
}

func (c service) Run(ctx context.Context, std cli.Streams) error {
	if err := validateName("service", c.Name); err != nil {
		return err
	}
	// With --causes, startCauses prints the author of each change from a background goroutine. The
	// returned std keeps that output from interleaving with the lines printed below.
	std, stop, err := c.startCauses(ctx, c.Flags, std, wire.BucketServices, c.Name)
	if err != nil {
		return err
	}
	defer stop()
	ctx, cancelOnDenial := connection.Refusable(ctx) // a NATS permission violation cancels ctx
	nc, err := c.Dial(nats.Name(users.WatchConnection), nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), cancelOnDenial)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	w, err := resolve.Watch(ctx, nc, c.Name)
	if err != nil {
		return err
	}
	defer w.Close()
	last := ""
	printIfChanged := func() {
		backends, err := w.Backends()
		if line := serviceLine(c.Name, backends, err); line != last {
			last = line
			fmt.Fprintf(std.Out, "%s %s\n", time.Now().UTC().Format(time.RFC3339), line)
		}
	}
	// The first result usually arrives immediately. Wait for it briefly, to avoid printing a
	// misleading "not resolved yet".
	select {
	case <-w.Changes():
	case <-time.After(time.Second):
	case <-ctx.Done():
	}
	for open := true; open && ctx.Err() == nil; {
		printIfChanged()
		select {
		case <-ctx.Done():
		case _, open = <-w.Changes():
		}
	}
	if errors.Is(context.Cause(ctx), context.Canceled) { // an interrupt is the normal way to end this command
		return nil
	}
	return connection.Failed(ctx, "watch the service", nc.LastError())
}

// serviceLine formats the service's state, such as "web ok w1=10.0.0.5:80". If err is set, the line
// has that error, followed by the last known backends if there are any: "web stale since …: …, last
// w1=10.0.0.5:80". Control characters are escaped, because other processes supply the text.
func serviceLine(name string, backends []wire.Backend, err error) string {
	var entries []string
	for _, b := range backends {
		entries = append(entries, b.Name+"="+b.Address)
	}
	list := strings.Join(entries, " ")
	var state string
	switch {
	case err == nil && list == "":
		state = "ok, no backends"
	case err == nil:
		state = "ok " + list
	case list == "":
		state = err.Error()
	default:
		state = fmt.Sprintf("%v, last %s", err, list)
	}
	return name + " " + screen.Safe(state)
}
