package plan

import (
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// This file protects agents from a declaration that was restored from a backup, and so may be older
// than what runs on this host.

// restoreHold is the part of the plan that tracks restores.
type restoreHold struct {
	// lastRecord is the last declaration that this process or an earlier one applied, or "" if that is
	// unknown. While agents are held, it is a heldRecord.
	lastRecord   string
	lastRevision uint64            // its revision; 0 if unknown
	held         map[string]string // what the live declaration would do to each held agent
}

// heldRecord is a declaration in which the held agents have their entries from before the restore.
type heldRecord struct {
	Agents   map[string]heldEntry `json:"agents"`
	Restored wire.Restored        `json:"restored"`
	Held     []string             `json:"held"`
}

type heldEntry struct {
	State    wire.State  `json:"state"`
	Config   wire.Config `json:"config,omitzero"`
	Replaces uint64      `json:"replaces,omitzero"`
}

// restoreMark returns the mark of a declaration and, if it is a heldRecord, the held agents. Each is
// the zero value if it is missing or unreadable.
func restoreMark(record []byte) (mark wire.Restored, held []string) {
	d, _ := fleet.DecodeDeclaration(record) // parseDeclaration reports errors
	if json.Unmarshal(d.Rest.Get("held"), &held) != nil {
		held = nil
	}
	return d.Rest.Restored(), held
}

// Held returns what the live declaration would do to each held agent, by name.
func (p *Plan) Held() iter.Seq2[string, string] { return maps.All(p.held) }

// holdRestored decides which agents of a live declaration to hold, and returns the record to apply. The
// first declaration after a restore can hold any agent, and later ones can only release agents.
func (p *Plan) holdRestored(revision uint64, record []byte, declared map[string]declaredAgent) ([]byte, error) {
	p.held = map[string]string{}
	mark, _ := restoreMark(record)
	lastMark, names := restoreMark([]byte(p.lastRecord))
	if mark.ID == "" || mark.ID == lastMark.ID && len(names) == 0 {
		return record, nil
	}
	last, err := parseDeclaration([]byte(p.lastRecord))
	if mark.ID != lastMark.ID {
		names = slices.Concat(slices.Collect(maps.Keys(last)), slices.Collect(maps.Keys(declared)))
	}
	// The runner knows every agent on this host, whereas hooks may have left anything.
	isEmpty := err != nil && p.opts.HasRunner && !slices.ContainsFunc(p.sorted, func(a *agent) bool { return a.running || a.revisionOnDisk })
	for _, name := range names {
		a, to := p.agent(name), declared[name]
		// Revision numbers above the backup's are being used for the second time, so "replaces" says
		// nothing about data that is newer than the backup. Such data is retained.
		isNewer := a.dataRevision > mark.Revision
		if effect := holdReason(mark, last[name], to, !isNewer && a.replacedBy(to.replaces, revision)); effect != "" && !isEmpty {
			p.held[name] = effect
		} else if isNewer {
			a.settled = to.replaces
		}
	}
	if len(p.held) == 0 {
		return record, nil
	}
	merged := heldRecord{map[string]heldEntry{}, mark, slices.Sorted(maps.Keys(p.held))}
	for name := range p.held {
		if declared[name] = last[name]; last[name].state == "" {
			delete(declared, name)
		}
	}
	for name, d := range declared {
		merged.Agents[name] = heldEntry{d.state, wire.Config(d.config), d.replaces}
	}
	return json.Marshal(merged, json.Deterministic(true), jsontext.PreserveRawStrings(true), jsontext.AllowDuplicateNames(true))
}

// heldByApp is the reason to hold an agent that only its app may release. Accepting a declaration has
// no health gate, and could give every instance of the app a version that no longer works.
const heldByApp = "get another version"

// holdReason returns what the restored entry would do to an agent, or "" if the hive may apply it.
// destroysData is true if its "replaces" value applies to the agent's data.
func holdReason(mark wire.Restored, last, restored declaredAgent, destroysData bool) string {
	stamp, _ := agentconfig.StampOf(wire.Config(restored.config))
	isOld := stamp.Restore != mark.ID && !equalConfigs(last.config, restored.config)
	switch {
	case isOld && stamp.Version != 0 && last.state == wire.Up && restored.state == wire.Up && !destroysData:
		return heldByApp
	case mark.Accepted, last.state == wire.Destroyed && restored.state == "", last.state == restored.state && (last.state == "" || last.state == wire.Destroyed):
		return ""
	case restored.state == "":
		return "be undeclared"
	case last.state != restored.state && (last.state != "" || stamp.Restore != mark.ID):
		return "be " + string(restored.state)
	case last.replaces != restored.replaces && destroysData:
		return "be recreated without its data"
	case isOld:
		return "get another config"
	}
	return ""
}

// describeHolds adds the held agents to a report of the named hive.
func (r restoreHold) describeHolds(report *wire.Report, hive string) {
	for name, effect := range r.held {
		entry, advice := report.Agents[name], "correct the declaration, or run: muster declare accept "+hive
		if effect == heldByApp {
			advice = "set the secrets that have changed since the backup, and apply the app's newest files"
		}
		entry.Held, entry.Error = true, joinProblems(fmt.Sprintf("held after a restore, because %s would %s; %s", name, effect, advice), entry.Error)
		report.Agents[name] = entry
	}
}
