package declare

import (
	"time"

	"muster/runtime/spec"
)

// This file holds the help texts and examples of the `muster declare` subcommands. The CLI
// generates one subcommand per op, with a flag for each request field.

// agentHelp is the flag help shared by set and create.
var agentHelp = map[string]string{
	"state":  "Desired state of the agent.",
	"config": "JSON config of the agent. It replaces the stored config; {} removes the config.",
	"patch":  "JSON Merge Patch to apply to the stored config, instead of --config. null removes a field.",
	"add":    "Declare the agent and its hive if they are not declared yet.",
}

// Command-line settings of each op. Without lists request fields that get no flag, and Omit lists
// reply fields that tables hide. Lists names the argument, hive or agent, whose values shell
// completion gets by calling the op.
var (
	setCommand = spec.Command{
		Examples: []string{
			"h1 web --state up --config @web.json", "h1 db --state up --add", "--select zone=b web --state paused",
			`h1 web --patch '{"env":{"LOG":"debug"}}'`,
		},
		// Send "existing":true unless --add is given, so that a typo cannot declare a new agent.
		Unless: map[string]string{"existing": "add"},
		Help:   agentHelp,
	}
	createCommand = spec.Command{Examples: []string{"h1 web --state up"}, Without: []string{"existing", "patch"}, Help: agentHelp}
	applyCommand  = spec.Command{
		Examples: []string{"h1 --agents web=up,db=offline", "h1 --agents web=up,web.config=@web.json --dry-run"},
		Help: map[string]string{
			"agents":   "Agents and their desired states. NAME.config=@FILE sets an agent's config, and NAME.patch=@FILE patches it.",
			"existing": "Fail unless all of the agents are already declared.",
		},
	}
	viewCommand   = spec.Command{Lists: "agent"}
	listCommand   = spec.Command{Lists: "hive", Examples: []string{"--select zone=b"}}
	fleetCommand  = spec.Command{Examples: []string{"--select zone=b"}, Omit: []string{"by_agent", "problem"}} // error has their text
	searchCommand = spec.Command{
		Examples: []string{"--name web --select zone=b"}, Help: map[string]string{"name": "Only hives whose name contains this text."},
	}
	historyCommand = spec.Command{
		Examples: []string{"h1 --agent web"},
		Help:     map[string]string{"agent": "List only changes to this agent.", "before": "List only revisions older than this one."},
		Omit:     []string{"request_ids"},
	}
	undoCommand = spec.Command{
		Examples: []string{"h1 --revision 12", "h1 --to-revision 9 --if-revision 20 --dry-run"},
		Help: map[string]string{
			"revision":    "Revert the changes of this revision. muster declare history lists revisions.",
			"agents":      "With --revision: revert only the changes to these agents.",
			"to_revision": "Revert the whole hive to this revision. Requires --if-revision.",
		},
	}
	removeCommand = spec.Command{
		Timeout: time.Minute, // it waits for the hive to destroy its agents
		Help:    map[string]string{"force": "Remove the hive at once, even if some agents are not destroyed yet. Those agents keep running."},
	}
	restartCommand = spec.Command{Examples: []string{"h1 web"}}
	pruneCommand   = spec.Command{Examples: []string{"h1 --dry-run", "--select zone=b"}}
	labelCommand   = spec.Command{
		Examples: []string{"h1 --labels zone=b,disk=ssd --remove old", "--hives h1,h2 --labels zone=b"},
		Help:     map[string]string{"labels": "Labels to set. Other labels are unchanged.", "remove": "Keys of labels to remove."},
		Without:  []string{"drain", "undrain"}, // see muster hive drain
	}
)
