package assets

import (
	"bytes"
	"cmp"
	"os"
	"slices"
	"strings"

	"muster/internal/agentconfig"
)

// This file keeps secrets out of an agent's output, and deletes those that it no longer needs. Output
// is redacted when it is read, which needs the value. So a value is erased from the stored output
// before it is deleted.

// minRedacted is the length of the shortest line of a secret that is replaced. Shorter ones, such
// as the braces of a JSON file, occur in ordinary output.
const minRedacted = 6

// Redact replaces each line of the agent's secrets in text. This catches a program that prints its
// settings by accident, also from a template, but not one that encodes them itself.
func (c Cache) Redact(text []byte) []byte {
	return c.replaceSecrets(text, func(int) []byte { return []byte("[secret]") })
}

// Mask is like [Cache.Redact], but keeps the length of text, so that it can overwrite a log in place.
func (c Cache) Mask(text []byte) []byte {
	return c.replaceSecrets(text, func(n int) []byte { return bytes.Repeat([]byte("*"), n) })
}

// replaceSecrets does not modify text. substitute returns the replacement for n bytes.
func (c Cache) replaceSecrets(text []byte, substitute func(n int) []byte) []byte {
	entries, _ := os.ReadDir(c.dir) // most agents have no cache
	var lines [][]byte
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), secretPrefix) {
			value, _ := os.ReadFile(c.path(e.Name())) // it may just have been pruned
			for line := range bytes.Lines(value) {
				lines = append(lines, bytes.TrimSpace(line))
				for _, encoded := range agentconfig.Encodings(string(bytes.TrimSpace(line))) {
					lines = append(lines, []byte(encoded))
				}
			}
		}
	}
	slices.SortFunc(lines, func(a, b []byte) int { return len(b) - len(a) }) // one may contain another
	for _, line := range lines {
		if len(line) >= minRedacted && bytes.Contains(text, line) {
			text = bytes.ReplaceAll(text, line, substitute(len(line)))
		}
	}
	for _, line := range lines { // a text that was cut to a length may have part of a line at either end
		for n := min(len(line), len(text)); n >= minRedacted; n-- {
			if rest, ok := bytes.CutPrefix(text, line[len(line)-n:]); ok {
				text = append(substitute(n), rest...)
			}
			if rest, ok := bytes.CutSuffix(text, line[:n]); ok {
				text = append(slices.Clip(rest), substitute(n)...)
			}
		}
	}
	return text
}

// CopySecrets copies the secrets to another cache, which can then redact them after this one has pruned them.
func (c Cache) CopySecrets(to Cache) error {
	entries, _ := os.ReadDir(c.dir) // most agents have no cache
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), secretPrefix) {
			value, err := os.ReadFile(c.path(e.Name()))
			if err := cmp.Or(err, os.MkdirAll(to.dir, 0o700), os.WriteFile(to.path(e.Name()), value, 0o600)); err != nil {
				return withoutPath(err)
			}
		}
	}
	return nil
}

// isOfSecret reports whether a name in a cache is a secret's entry or digest.
func isOfSecret(name string) bool {
	return strings.HasPrefix(strings.TrimPrefix(name, sumPrefix), secretPrefix)
}

// PruneSecrets deletes the secrets that none of specs needs, with their copies. It keeps those that
// are installed if the agent is running. Before it deletes any, it calls scrub, and gives up if that
// fails. It must not overlap [Cache.Stage] or [Cache.Install].
func (c Cache) PruneSecrets(running bool, specs []agentconfig.Spec, scrub func() error) error {
	var installed []string
	if running {
		installed = c.installedKeys()
	}
	unused, _ := c.unused(installed, specs) // most agents have no cache
	if !slices.ContainsFunc(unused, isOfSecret) {
		return nil
	}
	if err := scrub(); err != nil {
		return err
	}
	// The files of the previous version stay, for a rollback. The name of a copy does not tell what it holds.
	unused = slices.DeleteFunc(unused, func(name string) bool { return !isOfSecret(name) && !strings.HasPrefix(name, copyPrefix) })
	if !running {
		if err := c.uninstall(unused); err != nil {
			return err
		}
	}
	return c.removeAll(unused)
}
