package acceptance

import (
	"testing"

	"muster/internal/testing/tier"
)

// TestShells presses Tab in each shell, and runs the completed command.
func TestShells(t *testing.T) {
	tier.Needs(t, "bash", "zsh", "fish")
	t.Parallel()
	url := startServerAndReplica(t)
	startTerminalSession(t, url, 200, "muster declare create east-1 webshop --state up && muster join start rack-7 -f docs/rack.json && muster resolve define mailer --leases").waitExitCode(0)
	for shell, load := range map[string]string{
		"bash --norc":      "source <(muster completion bash)",
		"zsh -f":           "autoload compinit; compinit -uD; source <(muster completion zsh)",
		"fish --no-config": "muster completion fish | source",
	} {
		s := startTerminalSession(t, url, 200, "exec env -u NATS_URL "+shell).sendKeys(load + "; echo load''ed\n").waitOutput("loaded")
		for typed, want := range map[string]string{
			"decl\t set --nats " + url + " ea\t w\t --state=pa\t --config '{}' -o j\t":          `"webshop":{"state":"paused"}`,
			"declare set --nats " + url + " east-1 webshop --state up --config @docs/rack.js\t": "trust_quorum_peers",
			"join status -o json --nats " + url + " r\t":                                        `"rack":"rack-7"`,
			"resolve lookup -o json --nats " + url + " m\t":                                     `"service":"mailer"`,
			"apply --nats " + url + " --diff -f docs/hives/w\t":                                 "2 would change",
		} {
			s.sendKeys("muster " + typed + "\n").waitOutput(want)
		}
		s.sendKeys("exit 0\n").waitExitCode(0)
	}
}

func TestShells_ManualPage(t *testing.T) {
	tier.Needs(t, "mandoc")
	t.Parallel()
	// It has no date, so that a version's page is always the same.
	if problems := startTerminalSession(t, "", 200, "muster man | mandoc -T lint -W warning | grep -v 'missing date'").wait(); problems != "" {
		t.Error("mandoc reports problems")
	}
	startTerminalSession(t, "", 200, "muster man | mandoc -T ascii | cat").waitOutput(`muster call declare.set.h1.atlas '{"state":"up"}'`).waitExitCode(0)
}
