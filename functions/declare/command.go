package declare

import "muster/runtime/spec"

var agentHelp = map[string]string{
	"state":  "What the agent should do.",
	"config": "What the agent is told of itself. It replaces the stored one, and {} removes that.",
	"patch":  "Instead of --config: a JSON Merge Patch of the stored config. null removes a field.",
	"add":    "Also when the agent or its hive is not declared yet.",
}

// What is special about the ops on the command line.
var (
	setCommand = spec.Command{
		Examples: []string{
			"h1 web --state up --config @web.json", "h1 db --state up --add", "--select zone=b web --state paused",
			`h1 web --patch '{"env":{"LOG":"debug"}}'`,
		},
		Unless: map[string]string{"existing": "add"}, // so that a typo makes no new agent
		Help:   agentHelp,
	}
	createCommand = spec.Command{Examples: []string{"h1 web --state up"}, Without: []string{"existing", "patch"}, Help: agentHelp}
	applyCommand  = spec.Command{
		Examples: []string{"h1 --agents web=up,db=offline", "h1 --agents web=up,web.config=@web.json --dry-run"},
		Help:     map[string]string{"agents": "Agents and their states; NAME.config=@FILE gives one a config, NAME.patch=@FILE patches it.", "existing": "Only if all of them are declared."},
	}
	viewCommand    = spec.Command{Lists: "agent"}
	listCommand    = spec.Command{Lists: "hive", Examples: []string{"--select zone=b"}}
	historyCommand = spec.Command{
		Examples: []string{"h1 --agent web"},
		Help:     map[string]string{"agent": "Only changes of this agent.", "before": "Only revisions before this one."},
		Omit:     []string{"request_ids"},
	}
	undoCommand = spec.Command{
		Examples: []string{"h1 --revision 12", "h1 --to-revision 9 --if-revision 20 --dry-run"},
		Help: map[string]string{
			"revision":    "Take back what this revision changed; muster declare history lists them.",
			"agents":      "With --revision: only of these agents.",
			"to_revision": "Bring the whole hive to what it was then. It needs --if-revision.",
		},
	}
	removeCommand = spec.Command{Help: map[string]string{"force": "Also with agents that are not destroyed. They go on running."}}
	pruneCommand  = spec.Command{Examples: []string{"h1 --dry-run", "--select zone=b"}}
	labelCommand  = spec.Command{
		Examples: []string{"h1 --labels zone=b,disk=ssd --remove old", "--hives h1,h2 --labels zone=b"},
		Help:     map[string]string{"labels": "Labels to set; others stay.", "remove": "Keys of labels to take away."},
	}
)
