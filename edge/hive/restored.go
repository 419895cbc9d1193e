package hive

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/runtime/store"
	"muster/wire"
)

// This file protects agents (workloads) from a declaration (the hive's desired state) that was
// restored from a backup, and so may be older than what runs on this host. It performs no I/O.

// restoreHold is the part of plan, the hive's state machine, that tracks restores.
type restoreHold struct {
	lastRecord   string   // the last declaration that this process or an earlier one applied; "" if unknown
	lastRevision uint64   // its revision; 0 if unknown
	differences  []string // why the hive does not apply the live declaration; nil if it does
}

var errHeld = errors.New("the restored declaration has not been accepted")

// maxShownDifferences limits the length of the hive's problem text.
const maxShownDifferences = 8

// restoreMark returns the mark of a declaration, or the zero value if it has no readable one.
func restoreMark(record []byte) (mark wire.Restored) {
	_ = store.EachMember(record, func(name string, _, value jsontext.Value) error { // parseDeclaration reports errors
		if name == "restored" && json.Unmarshal(value, &mark) != nil {
			mark = wire.Restored{}
		}
		return nil
	})
	return mark
}

// isOldRemoval reports whether the removal of the declaration at the given revision is older than
// the last declaration that the hive applied. Only a restore can bring such a removal back.
func (r restoreHold) isOldRemoval(revision uint64) bool { return revision < r.lastRevision }

// holdRestored reports whether the hive must not apply a live declaration yet: it was restored
// since the hive last applied one, it would change an agent, and no operator has accepted it.
// declared is the parsed record.
func (p *plan) holdRestored(revision uint64, record []byte, declared map[string]declaredAgent) bool {
	p.differences = nil
	mark := restoreMark(record)
	if mark.ID == "" || mark.ID == restoreMark([]byte(p.lastRecord)).ID {
		return false
	}
	// Revision numbers above the backup's are being used for the second time, so "replaces" says
	// nothing about data that is newer than the backup. Such data is retained.
	newerThanBackup := func(a *agent) bool { return a.dataRevision > mark.Revision }
	if !mark.Accepted {
		p.differences = p.compareRestored(mark.ID, declared, func(a *agent, replaces uint64) bool {
			return !newerThanBackup(a) && a.replacedBy(replaces, revision)
		})
	}
	if p.differences != nil {
		return true
	}
	for _, a := range p.sorted {
		if newerThanBackup(a) {
			a.settled = declared[a.name].replaces
		}
	}
	return false
}

// compareRestored describes how applying restored would change each agent. It omits the version of an
// app that was created after the restore with the given ID. destroysData reports whether a "replaces"
// value would destroy an agent's data.
func (p *plan) compareRestored(id string, restored map[string]declaredAgent, destroysData func(a *agent, replaces uint64) bool) (differences []string) {
	last, err := parseDeclaration([]byte(p.lastRecord))
	if err != nil {
		// The runner knows every agent on this host, whereas hooks may have left anything.
		if p.hasRunner && !slices.ContainsFunc(p.sorted, func(a *agent) bool { return a.running || a.revisionOnDisk }) {
			return nil
		}
		return []string{"the hive has no copy of its previous declaration"}
	}
	names := slices.Concat(slices.Collect(maps.Keys(last)), slices.Collect(maps.Keys(restored)))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		from, to, a := last[name], restored[name], p.agents[name]
		stamp, _ := agentconfig.StampOf(wire.Config(to.config))
		switch {
		case from.state == wire.Destroyed && (to.state == "" || to.state == wire.Destroyed):
		case to.state == "":
			differences = append(differences, name+" would be undeclared")
		case from.state != to.state:
			differences = append(differences, fmt.Sprintf("%s would be %s", name, to.state))
		case a != nil && from.replaces != to.replaces && destroysData(a, to.replaces):
			differences = append(differences, name+" would be recreated without its data")
		case stamp.Restore != id && !equalConfigs(from.config, to.config):
			differences = append(differences, name+" would get another config")
		}
	}
	return differences
}

// problem describes a hold for the report of the named hive, or returns "".
func (r restoreHold) problem(hive string) string {
	if r.differences == nil {
		return ""
	}
	text := strings.Join(r.differences[:min(len(r.differences), maxShownDifferences)], ", ")
	if more := len(r.differences) - maxShownDifferences; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("the restored declaration is not applied: %s; correct it, or run: muster declare accept %s", text, hive)
}
