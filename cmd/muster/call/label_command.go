package call

import (
	"context"
	"fmt"
	"io"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/cli"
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
func (c *opCommand) checkStops(ctx context.Context, warnings io.Writer, client *caller, hives []string, body requestBody) error {
	var request wire.Label
	if text, err := encode(body); !c.isLabel() || err != nil || json.Unmarshal(text, &request) != nil || len(request.Labels)+len(request.Remove) == 0 {
		return nil // the op rejects a malformed body
	}
	stops, err := labelStops(ctx, client, hives, request)
	if err != nil && c.label.Prune && ctx.Err() == nil {
		fmt.Fprintln(warnings, "muster: warning: cannot tell which apps this stops:", screen.Safe(err.Error()))
	} else if err != nil {
		return exitWithCauses(exitCodeOf(err), nothingChanged, fmt.Errorf("check which apps the labels stop: %w", err))
	}
	var refusals []error
	for _, s := range stops {
		if s.whole && !c.label.Prune {
			refusals = append(refusals, errWholeApp(s))
		}
	}
	if refusals != nil {
		return exitWithCauses(cli.Refused, nothingChanged, refusals...)
	}
	for _, s := range stops {
		fmt.Fprintf(warnings, "muster: warning: app %s: %s\n", screen.Safe(s.app), screen.Safe(s.String()))
	}
	return nil
}

// labelStops returns the effect of sending request to each of hives.
func labelStops(ctx context.Context, client *caller, hives []string, request wire.Label) ([]appStop, error) {
	apps, err := readApps(ctx, client)
	if err != nil || len(apps) == 0 {
		return nil, err
	}
	changes, r := map[string]labelChange{}, relabelling{changes: map[string]map[string]labelChange{}}
	for _, key := range request.Remove {
		changes[key] = labelChange{}
	}
	for key, value := range request.Labels {
		changes[key] = labelChange{To: value}
	}
	for _, hive := range hives {
		r.changes[hive] = changes
	}
	return r.stops(ctx, client, apps)
}
