package agentconfig

import (
	"strings"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// Stamp is the value of [AppField] in the config of an app's agent.
type Stamp struct {
	Version int `json:"version,omitzero"`
	// Hash covers the rest of the version's config. If it does not match, the config was edited by hand.
	Hash string `json:"hash,omitzero"`
	// Restore is the ID of the latest restore from a backup before the version was created. A hive
	// does not hold such a version back, because it is newer than whatever the hive runs.
	Restore string `json:"restore,omitzero"`
	// Stopped means that the app, and not an operator, has set the agent offline.
	Stopped bool `json:"stopped,omitzero"`
	// Unselected means that the app's first rollout must not start the stopped agent.
	Unselected bool `json:"unselected,omitzero"`
}

// StampOf returns the stamp of a config, and whether it has one.
func StampOf(c wire.Config) (stamp Stamp, ok bool) {
	if !strings.Contains(string(c), AppField) {
		return stamp, false
	}
	if value := Field(c, AppField); value.Kind() != '{' || json.Unmarshal(value, &stamp) != nil {
		return Stamp{}, false
	}
	return stamp, true
}

// AppMustSkip reports whether change is part of an app's rollout that must leave the agent as it is.
// An app selects no such agents, but one may have been stopped since the app chose its hives. The change
// would then erase the record that the app has stopped it, or start what an operator has stopped.
func AppMustSkip(agent, change wire.Agent) bool {
	if _, isApps := StampOf(change.Config); !isApps {
		return false
	}
	stamp, _ := StampOf(agent.Config)
	if change.State == "" {
		return stamp.Stopped
	}
	return agent.State != change.State && (!stamp.Stopped || stamp.Unselected)
}
