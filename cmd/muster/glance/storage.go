package glance

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime/spec"
	"muster/wire"
)

const storageTitle = "storage"

// storage builds the "storage" section of the status summary, which compares JetStream's usage with
// its limits (quotas), after the nodes' disks. The figures come from s.reports, the health reports
// of the replicas. The section shows usage in whole percentages instead of bytes, so that the live
// views (`muster status --watch` and the board) do not change with every write.
func (s *survey) storage() (sum spec.Summary, err error) {
	if advice := s.pendingUpgrade(); advice != "" { // all replicas are too old to send health reports
		sum.Add(spec.Finding{Name: "JetStream", State: stateUnchecked, Grade: spec.InProgress, Detail: advice, More: streamReportCommand})
		return sum, nil
	}
	sum = s.disks()
	quotas := s.quotas()
	if slices.ContainsFunc(sum.Findings, func(f spec.Finding) bool { return f.Grade == spec.Faulty }) {
		// The room below a limit means nothing without room on the disk.
		if quotas = slices.DeleteFunc(quotas, func(q health.Quota) bool { return !q.NearlyFull() }); len(quotas) == 0 {
			return sum, nil
		}
	}
	if len(quotas) == 0 {
		// pingErr is set if discovering the replicas failed.
		return sum, cmp.Or(s.pingErr, errors.New("no replica could measure the storage usage"))
	}
	for _, q := range quotas {
		f := spec.Finding{Name: q.Scope, Grade: spec.Healthy, More: streamReportCommand}
		usage := fmt.Sprintf("%d%% of %s", int(100*q.Share()), health.FormatBytes(q.Limit))
		switch {
		case q.NearlyFull():
			f.State, f.Grade = "nearly full", spec.Faulty
			f.Detail = usage + " used, and writes fail at the limit; " + remedy(q)
		case reserve.IsCapped(q.Scope):
			continue // there are too many to list while they have room
		case q.Limit > 0:
			f.State = q.Scope + " limit (" + usage + " used)"
		case slices.ContainsFunc(quotas, isAccountQuota):
			continue // the server's limit is unknown; assume that the account's limit is reached first
		default:
			f.State, f.Grade = stateUnchecked, spec.InProgress
			f.Detail = "NATS does not report its max_file_store; pass it to muster serve --max-file-store"
		}
		sum.Add(f)
	}
	if names := s.unlimitedStreams(); len(names) > 0 {
		name, stream := names[0], names[0]
		if len(names) > 1 {
			name, stream = fmt.Sprintf("%d streams", len(names)), "STREAM"
		}
		sum.Findings = append(sum.Findings, spec.Finding{
			Name: name, State: "unlimited", Grade: spec.InProgress, More: "nats stream info " + names[0],
			Detail: strings.Join(names, ", ") + " can use up the storage that records need; set a limit: nats stream edit " + stream + " --max-bytes SIZE",
		})
	}
	return sum, nil
}

// unlimitedStreams returns the sorted names of the streams that should have a size limit, and have none.
func (s *survey) unlimitedStreams() (names []string) {
	for _, st := range s.streams() {
		if (st.Name == wire.StreamEvents || reserve.IsCapped(st.Name)) && st.Error == "" && st.MaxBytes == 0 {
			names = append(names, st.Name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// quotas returns one quota per scope (the server, the account or a stream), sorted by scope. If
// several replicas reported a scope, it picks the report with the highest fraction used.
func (s *survey) quotas() (all []health.Quota) {
	for _, r := range s.reports {
		all = append(all, r.Quotas...)
	}
	slices.SortFunc(all, func(a, b health.Quota) int {
		return cmp.Or(cmp.Compare(a.Scope, b.Scope), cmp.Compare(b.Share(), a.Share()), cmp.Compare(b.Limit, a.Limit))
	})
	return slices.CompactFunc(all, func(a, b health.Quota) bool { return a.Scope == b.Scope })
}

func isAccountQuota(q health.Quota) bool { return strings.HasPrefix(q.Scope, health.ScopeAccount) }

// remedy returns the advice for a quota that is nearly full.
func remedy(q health.Quota) string {
	switch {
	case q.Scope == health.ScopeServer:
		return "if the disk has room, raise max_file_store, which for muster server is --max-file-store"
	case isAccountQuota(q):
		return "raise the account's JetStream limit"
	}
	return "raise its max_bytes: nats stream edit " + q.Scope + " --max-bytes SIZE"
}
