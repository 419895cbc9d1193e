package declare

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// hiveReplyTimeout is how long logs waits for a hive.
const hiveReplyTimeout = 3 * time.Second

// logs implements the logs op, which relays a request for an agent's output to its hive.
func (f *function) logs(ctx context.Context, r *spec.Request[wire.LogQuery]) (any, error) {
	hive, name, q := r.IDs[0], r.IDs[1], r.Body
	switch {
	case f.askHive == nil:
		return nil, wire.Errorf(wire.Unavailable, "this replica is not configured to reach hives")
	case q.Tail != nil && *q.Tail < 0:
		return nil, wire.Invalid("tail", "tail must not be negative")
	case q.Run != "" && q.Failed:
		return nil, wire.Invalid("run", "run cannot be combined with failed")
	case q.After != "" && (q.Failed || q.Tail != nil):
		return nil, wire.Invalid("after", "after cannot be combined with tail or failed")
	}
	report, arrived, err := f.readReport(ctx, hive)
	if err != nil {
		return nil, err
	}
	if err := f.checkHasLogs(ctx, hive, name, q.Run != "", report); err != nil {
		return nil, err
	}
	if age := f.now().Sub(arrived); age > wire.ReportStale {
		return nil, wire.Errorf(wire.Unavailable, "hive %s has not reported for %v; its logs are in the directory logs of its --store", hive, age.Round(time.Second))
	}
	ctx, cancel := context.WithTimeout(ctx, hiveReplyTimeout)
	defer cancel()
	var logs wire.Logs
	err = f.askHive(ctx, wire.HiveLogs(hive, name), wire.HiveReply(hive, rand.Text()), q, &logs)
	if errors.Is(err, wire.ErrSilent) {
		return nil, wire.Errorf(wire.Unavailable, "hive %s does not reply; check that it runs, and that its NATS user and this replica's are from this release", hive)
	}
	return logs, err
}

// checkHasLogs rejects a mistyped name, and a hive of a release without logs. report is nil if the
// hive has never reported.
func (f *function) checkHasLogs(ctx context.Context, hive, name string, ofRun bool, report *wire.Report) error {
	feature := wire.FeatureFiles // the same release added logs
	if ofRun {
		feature = wire.FeatureRuns
	}
	if report != nil && !slices.Contains(report.Features, feature) {
		return wire.Invalid("hive", "upgrade hive %s: its release cannot send logs", hive)
	}
	if report != nil && (ofRun || report.Agents[name].State != "") {
		return nil
	}
	declaration, err := f.declarations.View(ctx, hive)
	switch {
	case err != nil:
		return err
	case declaration.Revision == 0:
		return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", hive)
	case declaration.Doc.agent(name) == nil:
		return wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared on hive %s", name, hive).With("agent", name)
	case report == nil:
		return wire.Errorf(wire.Unavailable, "hive %s has never reported", hive)
	}
	return nil
}
