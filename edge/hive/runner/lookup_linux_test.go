package runner

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/wire"
)

// stage puts the text files of a config into the agent's cache.
func (r *fixture) stage(config string) program {
	r.t.Helper()
	p, err := parse(config)
	r.must(err)
	r.must(r.Assets("a").Stage(r.t.Context(), p.Spec, p.Spec, nil))
	return p
}

// Each prediction is compared with a real start. The test is not parallel, because a concurrent fork
// could hold a new program open for writing.
func TestFindProgram_PredictsTheStart(t *testing.T) {
	tier.Slow(t)
	r, dir := newFixture(t), t.TempDir()
	binary, err := os.ReadFile("/bin/sh")
	r.must(err)
	for name, text := range map[string]string{
		"good": "#!/bin/sh\n", "crlf": "#!/bin/sh\r\n", "env": "#!/usr/bin/env sh\n", "env-crlf": "#!/usr/bin/env sh\r\n",
		"env-missing": "#!/usr/bin/env nodde\n", "missing": "#! /no/python -u\n", "foreign": string(bytes.Replace(binary, []byte("/ld-"), []byte("/no-"), 1)),
	} {
		r.must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	r.must(os.WriteFile(dir+"/data", nil, 0o600))
	r.must(os.Symlink(r.Dir, dir+"/store"))
	in := func(program string) string { return fmt.Sprintf(`{"command":[%q],"dir":%q}`, program, dir) }
	ships := func(program, path, entry string) string {
		return fmt.Sprintf(`{"command":[%q],"env":{"PATH":"/bin:bin"},"files":{%q:%s}}`, program, path, entry)
	}
	const shell = `{"text":"#!/bin/sh\n","executable":true}`
	old := ships("./old", "old", shell)
	for config, want := range map[string]string{
		in("true"): "", in("./good"): "", in("./env"): "", in(dir + "/good"): "",
		`{"command":["good"],"env":{"PATH":"` + dir + `"}}`: "",
		ships("./bin/new", "bin/new", shell):                "",
		ships("new", "bin/new", shell):                      "",
		ships(dir+"/store/agents/a/x/y", "x/y", shell):      "",

		in("slep"):          `program "slep": not found in $PATH`,
		in("./data"):        "permission denied",
		in("/tmp"):          "not a regular file",
		in("./crlf"):        `"/bin/sh\r", because the script has CRLF`,
		in("./env-crlf"):    `"sh\r", because the script has CRLF`,
		in("./env-missing"): `interpreter "nodde": not found`,
		in("./missing"):     `interpreter "/no/python": no such file`,
		in("./foreign"):     "/no-",

		`{"command":["true"],"dir":"/no/where"}`:          `dir "/no/where"`,
		`{"command":["true"],"env":{"PATH":"/no/where"}}`: "not found in $PATH",
		ships("./old", "new", shell):                      `not among the new config's "files"`,
		ships("new", "new", shell):                        "write ./new",
		ships("./new", "new", `{"text":"#!/bin/sh\n"}`):   `lacks "executable"`,

		ships("./new", "new", `{"text":"#!/bin/sh\r\n","executable":true}`): "CRLF",
	} {
		running := r.stage(old)
		r.apply(wire.Up, old)
		r.waitForExit()
		err := r.FindProgram(t.Context(), "a", r.stage(config).Spec, running.Spec)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", config, err, want)
		}
		startErr := r.tryApply(wire.Up, config)
		if started := startErr == nil && r.waitForExit() == "exit status 0"; started != (want == "") {
			t.Errorf("%s: started %t: %v", config, started, startErr)
		}
		if startErr != nil && !strings.Contains(want, "files") && !strings.Contains(startErr.Error(), want) {
			t.Errorf("%s: the start's error is %v, want %q", config, startErr, want)
		}
	}
}

func TestExit_QuotesTheFirstLinesOfAFailedStart(t *testing.T) {
	t.Parallel()
	const node = `printf 'loader:1148\n  throw err;\n  ^\n\nError: Cannot find module x\nRequire stack:\n- app.js\n    at load\n\nNode.js v20\n'; `
	r := newFixture(t)
	for text, want := range map[string]string{
		node + "exit 1":                "exit status 1: Node.js v20; its output began: loader:1148 | Error: Cannot find module x | Require stack:",
		node + "exit 0":                "exit status 0: Node.js v20",
		"seq 9999; " + node + "exit 1": "exit status 1: Node.js v20",
	} {
		r.apply(wire.Up, script(text))
		if got := r.waitForExit(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
