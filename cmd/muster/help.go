package main

import (
	"fmt"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

const (
	purpose = "Muster runs serverless functions on NATS, and uses them to ship and supervise programs on your own machines."
	// description starts the man page.
	description = purpose + " To try it, run muster up. " + ownFunctions + "\n\n" + cli.Codes

	ownFunctions = "A running function of your own is a command too: muster NAME --help."
	helpWidth    = 80
)

// helpGroup is one section of `muster --help`.
type helpGroup struct {
	title    string
	commands []helpLine
}

// helpLine describes a top-level command in one line. The command's own help says more.
type helpLine struct{ name, summary string }

// helpGroups lists every top-level command once, by task, with the most used first.
var helpGroups = []helpGroup{
	{"Everyday", []helpLine{
		{"status", "Summarize the fleet's health on one screen"},
		{"apply", "Apply apps and hives from YAML and JSON files"},
		{"logs", "Show the output of an agent"},
		{"app", "Inspect and roll back apps, read their logs, run commands"},
		{"hive", "List and drain hives, or run this machine as one"},
		{"secret", "Set, list and remove secrets"},
		{"watch", "Follow an app, rollout, hive, service or rack"},
	}},
	{"Getting started", []helpLine{
		{"up", "Run everything on this machine, with a demo fleet"},
		{"login", "Enrol with a token, and save a NATS context"},
	}},
	{"Functions", []helpLine{
		{"new", "Create your own function, in JavaScript, TypeScript or Go"},
		{"function", "Deploy, inspect and retire your own functions"},
		{"call", "Send one request and print the reply"},
		{"registry", "Call the registry, which keeps track of those functions"},
		{"dead", "List, show, replay and discard triggers that failed"},
	}},
	{"Agents and services", []helpLine{
		{"declare", "View and change the agents and labels of hives"},
		{"rollout", "Make one change on many hives, a few at a time"},
		{"file", "Upload, list and remove the files of agents"},
		{"resolve", "Define services, and look up their backends"},
		{"register", "Keep a program registered as a backend of a service"},
	}},
	{"Racks", []helpLine{
		{"join", "Set up a rack, and change its network and members"},
		{"sled", "Run this machine as a sled, or test its rack's trust quorum"},
	}},
	{"Servers", []helpLine{
		{"server", "Run a production node: NATS and all functions"},
		{"user", "Add, list, revoke and audit the users of muster server"},
		{"backup", "Write all of Muster's data to one file"},
	}},
	{"With your own NATS", []helpLine{
		{"serve", "Serve functions on an existing NATS server or cluster"},
		{"perms", "Print or create NATS users with least privilege"},
		{"certs", "Create a certificate authority and a server certificate"},
	}},
	{"Tools", []helpLine{
		{"completion", "Print a shell completion script"},
		{"man", "Print the manual page, with every command and flag"},
		{"asyncapi", "Print the AsyncAPI document of all subjects"},
		{"topology", "Print the buckets and streams that Muster uses"},
		{"bench", "Benchmark the functions against plain NATS"},
	}},
}

// Overview returns the text of `muster --help`. See [cli.Run].
func (commands) Overview() string {
	var b strings.Builder
	paragraph := func(text string) { fmt.Fprintln(&b, strings.Join(screen.Wrap(text, helpWidth), "\n")) }
	paragraph(purpose)
	b.WriteString("\nUsage: muster <command> [flags]\n")
	for _, group := range helpGroups {
		fmt.Fprintf(&b, "\n%s:\n", group.title)
		for _, c := range group.commands {
			fmt.Fprintf(&b, "  %-12s%s\n", c.name, c.summary)
		}
	}
	b.WriteString("\nTo try Muster, run muster up. For its version, run muster --version.\n")
	b.WriteString("For a command's subcommands and flags, run muster <command> --help.\n" + ownFunctions + "\n\n")
	paragraph(cli.Codes)
	return b.String()
}
