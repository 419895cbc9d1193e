//go:build shells

package acceptance

import "testing"

// TestShells presses Tab in each shell, and runs what comes of it.
func TestShells(t *testing.T) {
	t.Parallel()
	url := withFunctions(t)
	sit(t, url, 200, "muster declare create east-1 webshop --state up && muster join start rack-7 -f docs/rack.json && muster resolve define mailer --leases").exits(0)
	for shell, load := range map[string]string{
		"bash --norc":      "source <(muster completion bash)",
		"zsh -f":           "autoload compinit; compinit -uD; source <(muster completion zsh)",
		"fish --no-config": "muster completion fish | source",
	} {
		s := sit(t, url, 200, "exec env -u NATS_URL "+shell).types(load + "; echo load''ed\n").shows("loaded")
		for typed, want := range map[string]string{
			"decl\t set --nats " + url + " ea\t w\t --state=pa\t --config '{}' -o j\t":          `"webshop":{"state":"paused"}`,
			"declare set --nats " + url + " east-1 webshop --state up --config @docs/rack.js\t": "trust_quorum_peers",
			"join status -o json --nats " + url + " r\t":                                        `"rack":"rack-7"`,
			"resolve lookup -o json --nats " + url + " m\t":                                     `"service":"mailer"`,
			"apply --nats " + url + " --diff -f docs/hives/w\t":                                 "2 would change",
		} {
			s.types("muster " + typed + "\n").shows(want)
		}
		s.types("exit 0\n").exits(0)
	}
}

func TestShells_ManualPage(t *testing.T) {
	t.Parallel()
	// It has no date, so that a version's page is always the same.
	if said := sit(t, "", 200, "muster man | mandoc -T lint -W warning | grep -v 'missing date'").end(); said != "" {
		t.Error("mandoc finds fault with it")
	}
	sit(t, "", 200, "muster man | mandoc -T ascii | cat").shows(`muster call declare.set.h1.atlas '{"state":"up"}'`).exits(0)
}
