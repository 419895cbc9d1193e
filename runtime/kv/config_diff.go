package kv

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/health"
)

// streamDifferences compares have, the configuration of an existing stream that is not a KV bucket,
// with want, the one that Muster would create. It is like [differences], but also compares the
// sources, and ignores the six settings below, which the operator may choose for such a stream.
func streamDifferences(want, have jetstream.StreamConfig) []difference {
	have.MaxAge, have.AllowDirect, have.MaxMsgsPerSubject = want.MaxAge, want.AllowDirect, want.MaxMsgsPerSubject
	have.AllowMsgTTL, have.AllowAtomicPublish, have.AllowRollup = want.AllowMsgTTL, want.AllowAtomicPublish, want.AllowRollup
	d := differences(want, have)
	for _, w := range want.Sources {
		if !hasSource(have.Sources, w) {
			d = append(d, difference{text: fmt.Sprintf("it has no source that maps %s to %s", w.SubjectTransforms[0].Source, w.SubjectTransforms[0].Destination)})
		}
	}
	if len(have.Sources) > len(want.Sources) {
		d = append(d, difference{text: fmt.Sprintf("it has %d sources, not %d", len(have.Sources), len(want.Sources))})
	}
	return d
}

// hasSource reports whether have contains a source with the name and subject transform of want.
func hasSource(have []*jetstream.StreamSource, want *jetstream.StreamSource) bool {
	return slices.ContainsFunc(have, func(h *jetstream.StreamSource) bool {
		return h.Name == want.Name && slices.Equal(h.SubjectTransforms, want.SubjectTransforms)
	})
}

// difference is one setting of an existing stream that is not as Muster expects.
type difference struct {
	text     string // description for an operator
	editFlag string // the `nats stream edit` flag that fixes it; empty if the stream must be recreated
}

// differences compares the configuration of an existing stream with the one that Muster would
// create. It ignores additional replicas, placement, size limits and compression, which the
// operator may choose.
func differences(want, have jetstream.StreamConfig) []difference {
	var d []difference
	compare := func(name string, want, have any, editFlag string) {
		if want != have {
			d = append(d, difference{fmt.Sprintf("%s is %v, not %v", name, have, want), editFlag})
		}
	}
	negation := func(enabled bool) string {
		if enabled {
			return ""
		}
		return "no-"
	}
	if !slices.Equal(want.Subjects, have.Subjects) {
		editFlag := ""
		if len(want.Subjects) > 0 {
			editFlag = "--subjects='" + strings.Join(want.Subjects, ",") + "'"
		}
		compare("subjects", fmt.Sprint(want.Subjects), fmt.Sprint(have.Subjects), editFlag)
	}
	if have.Replicas < want.Replicas {
		compare("replicas", want.Replicas, have.Replicas, fmt.Sprintf("--replicas=%d", want.Replicas))
	}
	if have.MaxMsgsPerSubject != want.MaxMsgsPerSubject {
		text := fmt.Sprintf("history (max_msgs_per_subject) is %d, not %d", have.MaxMsgsPerSubject, want.MaxMsgsPerSubject)
		if have.MaxMsgsPerSubject > 0 && have.MaxMsgsPerSubject < want.MaxMsgsPerSubject {
			text += ", older revisions are lost" // a likely cause is `nats kv edit`, which resets Muster's history of 256 to 1
		}
		d = append(d, difference{text, fmt.Sprintf("--max-msgs-per-subject=%d", want.MaxMsgsPerSubject)})
	}
	retention := "--retention=limits"
	if want.Retention == jetstream.WorkQueuePolicy || have.Retention == jetstream.WorkQueuePolicy {
		retention = "" // a stream cannot be edited to or from a work queue
	}
	compare("retention", want.Retention, have.Retention, retention)
	compare("storage", want.Storage, have.Storage, "")
	compare("sealed", want.Sealed, have.Sealed, "")
	compare("allow_msg_counter", want.AllowMsgCounter, have.AllowMsgCounter, "")
	compare("no_ack", want.NoAck, have.NoAck, "--ack")
	compare("discard_new_per_subject", want.DiscardNewPerSubject, have.DiscardNewPerSubject, "--no-discard-per-subject")
	if have.SubjectTransform != nil {
		d = append(d, difference{"subject_transform is set, so messages are stored under different subjects", "--no-transform"})
	}
	compare("discard", want.Discard, have.Discard, "--discard="+strings.ToLower(strings.TrimPrefix(want.Discard.String(), "Discard")))
	compare("max_age", want.MaxAge, have.MaxAge, fmt.Sprintf("--max-age=%v", want.MaxAge))
	compare("allow_direct", want.AllowDirect, have.AllowDirect, "--"+negation(want.AllowDirect)+"allow-direct")
	compare("allow_msg_ttl", want.AllowMsgTTL, have.AllowMsgTTL, "--allow-msg-ttl")
	compare("subject_delete_marker_ttl", want.SubjectDeleteMarkerTTL, have.SubjectDeleteMarkerTTL,
		fmt.Sprintf("--subject-del-markers-ttl=%v", want.SubjectDeleteMarkerTTL))
	compare("allow_atomic", want.AllowAtomicPublish, have.AllowAtomicPublish, "--"+negation(want.AllowAtomicPublish)+"allow-batch")
	compare("allow_rollup_hdrs", want.AllowRollup, have.AllowRollup, "--"+negation(want.AllowRollup)+"allow-rollup")
	if want.AllowRollup { // rollups require that purging is allowed
		compare("deny_purge", want.DenyPurge, have.DenyPurge, "")
	}
	denyDelete := "--deny-delete"
	if have.DenyDelete { // cannot be turned off once it is set
		denyDelete = ""
	}
	compare("deny_delete", want.DenyDelete, have.DenyDelete, denyDelete)
	// bucketDuplicates is the minimal duplicate window, which Muster sets on some buckets to save
	// memory. A longer window only wastes memory, so it is listed only if the stream needs fixing
	// anyway.
	if len(d) > 0 && want.Duplicates == bucketDuplicates && have.Duplicates > want.Duplicates {
		compare("duplicate_window", want.Duplicates, have.Duplicates, fmt.Sprintf("--dupe-window=%v", want.Duplicates))
	}
	// The same goes for the consumer limit, which only large fleets reach; `muster status` warns
	// before they do. The oldest servers cannot edit that limit, but have no default limit either.
	if len(d) > 0 && want.MaxConsumers > 0 && have.MaxConsumers <= 0 && health.LimitsConsumers(have.Metadata[health.VersionKey]) {
		compare("max_consumers", want.MaxConsumers, have.MaxConsumers, fmt.Sprintf("--max-consumers=%d", want.MaxConsumers))
	}
	return d
}

// describeDifferences returns a description of each difference, followed by the remedy: one `nats
// stream edit` command if all of the settings can be edited.
func describeDifferences(stream string, all []difference) []string {
	var texts, editFlags []string
	for _, d := range all {
		texts = append(texts, d.text)
		if d.editFlag != "" {
			editFlags = append(editFlags, d.editFlag)
		}
	}
	switch {
	case len(all) == 0:
	case len(editFlags) < len(all):
		texts = append(texts, "some of these settings cannot be edited; to fix this, recreate "+stream+` with its contents, see "Settings that cannot be edited" in docs/backup.md`)
	default:
		texts = append(texts, "to fix this, run in a terminal: nats stream edit "+stream+" "+strings.Join(editFlags, " "))
	}
	return texts
}
