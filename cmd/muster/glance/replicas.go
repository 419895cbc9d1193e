package glance

import (
	"cmp"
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

	"muster/internal/health"
	"muster/internal/release"
	"muster/runtime/spec"
	"muster/wire"
)

// pingQuietPeriod is how long to wait for a further ping reply after each one. The number of
// replicas is not known in advance, so only a timeout can end the wait.
const pingQuietPeriod = 120 * time.Millisecond

// functionReplicas describes the replicas of one function that replied to a ping. It is the input
// of the "replicas" section of `muster status`.
type functionReplicas struct {
	function string
	optional bool            // see [spec.StatusSection.Optional]
	denied   bool            // the NATS user may not ping the function, so it may have replicas
	versions map[string]int  // number of replicas by version
	older    map[string]int  // number of replicas of older releases, by release name
	ids      map[string]bool // IDs of the replicas that serve a health report

	olderMetadata []map[string]string // of each replica of an older release
}

const (
	replicasTitle      = "replicas"
	replicaListCommand = "nats micro ls"
)

// optionalFunctions gives the bucket of each optional function, and what happens while the function
// has no replica.
var optionalFunctions = map[string]struct{ bucket, effect string }{
	wire.Registry: {wire.BucketFunctions, "custom functions are unchecked and their reactions wait"},
	wire.App:      {wire.BucketApps, "apps are unchecked and do not change"},
	wire.File:     {wire.BucketFiles, "hives cannot fetch files"},
	wire.Secret:   {wire.BucketSecrets, "hives cannot fetch secrets"},
}

// unresponsiveFinding is shown when one of the status poll's requests timed out and its retry
// succeeded. That is the only evidence of a frozen replica, which does not reply to pings but still
// receives its share of requests.
var unresponsiveFinding = spec.Finding{
	Name: "some replica", State: "unresponsive", Grade: spec.Faulty, More: replicaListCommand,
	Detail: "requests timed out and succeeded on a retry: a replica is frozen, overloaded or cut off",
}

// replicas builds the "replicas" section from the ping replies and health reports that one status
// poll collected in s. A reply to a ping does not make a replica healthy: its health report must
// also show no failing readiness checks.
func (s *survey) replicas() (spec.Summary, error) {
	var inUse []string
	for _, r := range s.reports {
		inUse = append(inUse, r.InUse...)
	}
	sum := summarizeVersions(s.functions, inUse...)
	for _, r := range s.reports {
		f := spec.Finding{Name: cmp.Or(r.Host, r.id), Grade: spec.Faulty, More: replicaListCommand}
		switch {
		case errors.Is(r.err, errReportUnsupported): // the NATS user is older than health reports and may not request them
			f.Name, f.State, f.Grade, f.Detail = "readiness", stateUnchecked, spec.InProgress, r.err.Error()
		case r.err != nil:
			f.State, f.Detail = unresponsiveFinding.State, "it responds to pings but sent no health report"
		case r.Disk != nil && r.Disk.Failure != "": // the cause of its other failing checks
			f.Name, f.State, f.Detail = r.Disk.Node, "not ready", "it cannot write to its disk"
		case len(r.Failing) == 1:
			f.State, f.Detail = "not ready", r.Failing[0]
		case len(r.Failing) > 1:
			f.State, f.Detail = "not ready", fmt.Sprintf("%s (and %d more in its /readyz)", r.Failing[0], len(r.Failing)-1)
		default:
			continue
		}
		if !slices.Contains(sum.Findings, f) {
			sum.Findings = append(sum.Findings, f)
		}
	}
	sum.Findings = append(s.levelFindings(), sum.Findings...) // a table shows only the first findings
	return sum, s.pingErr
}

// ping pings all replicas of replicas.function, and records their replies in replicas.
// It is not an error if none replies.
func (p *Poller) ping(ctx context.Context, replicas *functionReplicas) error {
	sub, err := p.nc.SubscribeSync(p.nc.NewInbox())
	if err == nil {
		defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection, and so the subscription, is closed
		err = p.nc.PublishRequest(wire.Ping(replicas.function), sub.Subject, nil)
	}
	for wait := requestTimeout; err == nil; wait = pingQuietPeriod {
		waitCtx, cancel := context.WithTimeout(ctx, wait)
		var m *nats.Msg
		var replica micro.Ping
		if m, err = sub.NextMsgWithContext(waitCtx); err == nil && json.Unmarshal(m.Data, &replica) == nil {
			replicas.versions[replica.Version]++
			if name := release.Older(replica.Metadata); name != "" {
				replicas.older[name]++
				replicas.olderMetadata = append(replicas.olderMetadata, replica.Metadata)
			}
			// A process serves health reports only if one of its functions accepts triggers.
			if id := replica.Metadata[health.ReplicaKey]; wire.ValidName(id) && slices.Contains(wire.Triggerable(), replicas.function) {
				replicas.ids[id] = true
			}
		}
		cancel()
	}
	if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("ping the replicas of %s: %w", replicas.function, err)
}

// summarizeVersions counts replicas by version. It adds a finding for each function that has no
// replica, replicas of an older release, or mixed versions. Functions with the same number of
// replicas of a version are listed in one count, such as "3 of 1.2.0 (declare, join)", because the
// same processes usually serve them. inUse lists the buckets of optional functions that hold records.
func summarizeVersions(all []functionReplicas, inUse ...string) (s spec.Summary) {
	type group struct {
		n       int
		version string
	}
	var groups []group
	functions := map[group][]string{}
	for _, fn := range all {
		versions := slices.Sorted(maps.Keys(fn.versions))
		for _, version := range versions {
			k := group{fn.versions[version], version}
			if functions[k] = append(functions[k], fn.function); len(functions[k]) == 1 {
				groups = append(groups, k)
			}
		}
		optional := optionalFunctions[fn.function]
		switch command := "nats micro ls " + wire.Service(fn.function); {
		case fn.denied:
			s.Findings = append(s.Findings, spec.Finding{
				Name: fn.function, State: stateUnchecked, Grade: spec.InProgress, More: command,
				Detail: "this NATS user may not ping it: upgrade muster server, or run muster perms again and reload the servers",
			})
		case len(versions) == 0:
			f := spec.Finding{Name: fn.function, State: "not served", Grade: spec.Faulty, More: command, Detail: "no replica responds"}
			if fn.optional {
				f.Detail += ", so " + optional.effect
			}
			if f.Detail += "; start one: muster serve " + fn.function; !fn.optional || slices.Contains(inUse, optional.bucket) {
				s.Add(f) // unlike a plain append, Add also counts the finding
			} else {
				f.State, f.Grade = stateUnchecked, spec.InProgress
				s.Findings = append(s.Findings, f)
			}
		case len(fn.older) > 0:
			s.Findings = append(s.Findings, spec.Finding{
				Name: fn.function, State: stateOutdated, Grade: spec.InProgress, More: command, Detail: release.Warning(fn.older),
			})
		case len(versions) > 1:
			s.Findings = append(s.Findings, spec.Finding{
				Name: fn.function, State: "mixed", Grade: spec.InProgress, More: command, Detail: fmt.Sprintf("%d different versions are running", len(versions)),
			})
		}
	}
	for _, k := range groups {
		s.Counts = append(s.Counts, spec.Count{N: k.n, Grade: spec.Healthy, State: fmt.Sprintf("of %s (%s)", k.version, strings.Join(functions[k], ", "))})
	}
	return s
}
