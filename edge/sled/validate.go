package sled

import (
	"fmt"
	"net/netip"
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file validates the bodies of the requests that a sled serves. The checks do not depend on
// the sled's state, and each reports all problems in one error.

// problems collects the validation errors of one request.
type problems []wire.Problem

func (l *problems) add(field, format string, args ...any) {
	*l = append(*l, wire.Problem{Field: field, Problem: fmt.Sprintf(format, args...)})
}

// addViolations adds the rule violations in err, an error from package quorum that may be nil.
// prefix is prepended to each field path.
func (l *problems) addViolations(prefix string, err error) {
	for _, b := range quorum.Violations(err) {
		l.add(prefix+b.Field, "%s (rule %s)", b.Problem, b.Rule)
	}
}

// checkName adds a problem if value does not match wire.NamePattern.
func (l *problems) checkName(field, value string) {
	if !wire.ValidName(value) {
		l.add(field, "must match %s", wire.NamePattern)
	}
}

// err returns an InvalidRequest error that lists the problems, or nil if there are none.
func (l problems) err() error {
	if len(l) == 0 {
		return nil
	}
	more := ""
	if len(l) > 1 {
		more = fmt.Sprintf("; and %d more", len(l)-1)
	}
	return wire.Invalid(l[0].Field, "%s: %s%s", l[0].Field, l[0].Problem, more).With("problems", []wire.Problem(l))
}

func checkReconfigure(r quorum.Reconfigure) error {
	var l problems
	l.addViolations("", quorum.CheckRackID("rack_id", r.RackID))
	l.addViolations("", quorum.CheckEpoch("epoch", r.Epoch))
	if last := r.LastCommittedEpoch; last != nil && (*last < 1 || *last >= r.Epoch) {
		l.add("last_committed_epoch", "must be null, or at least 1 and less than epoch")
	}
	l.addViolations("", quorum.CheckMembers("members", r.Members))
	l.addViolations("", quorum.CheckThreshold("threshold", r.Threshold, len(r.Members)))
	return l.err()
}

func checkPrepare(r quorum.Prepare) error {
	var l problems
	l.addViolations("config.", r.Config.Validate())
	if r.Share == "" {
		l.add("share", "is required")
	}
	if quorum.CheckPublicKey(r.SenderKey) != nil {
		l.add("sender_key", "must be a public NATS curve key (starting with X)")
	}
	members, seen := r.Config.Baseboards(), map[wire.Baseboard]bool{}
	for i, k := range r.Keys {
		field := fmt.Sprintf("keys[%d]", i)
		switch {
		case !slices.Contains(members, k.Member):
			l.add(field, "belongs to a sled that is not in config.members")
		case seen[k.Member]:
			l.add(field, "repeats the member of an earlier entry")
		case quorum.CheckPublicKey(k.Key) != nil:
			l.add(field, "must be a public NATS curve key (starting with X)")
		}
		seen[k.Member] = true
	}
	return l.err()
}

// checkRackAndEpoch validates the rack_id and epoch fields of a commit request.
func checkRackAndEpoch(rack string, epoch uint64) error {
	var l problems
	l.addViolations("", quorum.CheckRackID("rack_id", rack))
	l.addViolations("", quorum.CheckEpoch("epoch", epoch))
	return l.err()
}

func checkShareRequest(r quorum.ShareRequest) error {
	var l problems
	l.addViolations("", quorum.CheckRackID("rack_id", r.RackID))
	l.addViolations("", quorum.CheckEpoch("epoch", r.Epoch))
	l.checkName("requester.part_number", r.Requester.PartNumber)
	l.checkName("requester.serial_number", r.Requester.SerialNumber)
	return l.err()
}

// startSchemaVersion is the only supported schema version of a start request.
const startSchemaVersion = 1

func checkStart(r wire.StartSled) error {
	var l problems
	if r.SchemaVersion != startSchemaVersion {
		l.add("schema_version", "must be %d", startSchemaVersion)
	}
	l.checkName("body.id", r.Body.ID)
	l.checkName("body.rack_id", r.Body.RackID)
	if p, err := netip.ParsePrefix(r.Body.Subnet.Net); err != nil || !p.Addr().Is6() || p.Bits() != 64 || p != p.Masked() {
		l.add("body.subnet.net", "must be an IPv6 /64 without host bits")
	}
	return l.err()
}

// checkNetwork validates a request to apply a network config.
func checkNetwork(r wire.SledNetworkConfig) error {
	var l problems
	if r.Generation == 0 {
		l.add("generation", "must be 1 or more")
	}
	if r.Config == nil {
		l.add("config", "is required")
	}
	if t := r.Trial; t != nil && (t.Back.Config == nil || t.Back.Generation == 0 || t.Back.Generation >= r.Generation) {
		l.add("trial.back", "must be the config of an earlier generation")
	}
	return l.err()
}

func checkReset(r wire.SledForget) error {
	var l problems
	l.checkName("rack_id", r.RackID)
	return l.err()
}
