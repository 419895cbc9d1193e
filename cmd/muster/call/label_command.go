package call

import (
	"context"
	"fmt"
	"io"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// labelFlags holds the flag that `muster declare label` has in addition to its request's fields.
type labelFlags struct {
	Prune bool `help:"Change the labels even if that stops all instances of an app."`
}

func (c *opCommand) isLabel() bool { return c.function == wire.Declare && c.op.Name == "label" }

// checkStops warns about the apps that `muster declare label` would stop on hives, and fails if it
// would stop a whole app. It does nothing for other ops.
func (c *opCommand) checkStops(ctx context.Context, warnings io.Writer, client *caller.Client, hives []string, body requestBody) error {
	var request wire.Label
	if text, err := caller.Encode(body); !c.isLabel() || err != nil || json.Unmarshal(text, &request) != nil || len(request.Labels)+len(request.Remove) == 0 {
		return nil // the op rejects a malformed body
	}
	stops, err := labelStops(ctx, client, hives, request)
	if err != nil && c.label.Prune && ctx.Err() == nil {
		fmt.Fprintln(warnings, "muster: warning: cannot tell which apps this stops:", screen.Safe(err.Error()))
	} else if err != nil {
		return cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, fmt.Errorf("check which apps the labels stop: %w", err))
	}
	var refusals []error
	for _, s := range stops {
		if s.Whole && !c.label.Prune {
			refusals = append(refusals, precheck.ErrWholeApp(s))
		}
	}
	if refusals != nil {
		return cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, refusals...)
	}
	for _, s := range stops {
		fmt.Fprintf(warnings, "muster: warning: app %s: %s\n", screen.Safe(s.App), screen.Safe(s.String()))
	}
	return nil
}

// labelStops returns the effect of sending request to each of hives.
func labelStops(ctx context.Context, client *caller.Client, hives []string, request wire.Label) ([]precheck.AppStop, error) {
	apps, err := precheck.ReadApps(ctx, client)
	if err != nil || len(apps) == 0 {
		return nil, err
	}
	changes, r := map[string]precheck.LabelChange{}, precheck.Relabelling{Changes: map[string]map[string]precheck.LabelChange{}}
	for _, key := range request.Remove {
		changes[key] = precheck.LabelChange{}
	}
	for key, value := range request.Labels {
		changes[key] = precheck.LabelChange{To: value}
	}
	for _, hive := range hives {
		r.Changes[hive] = changes
	}
	return r.Stops(ctx, client, apps)
}
