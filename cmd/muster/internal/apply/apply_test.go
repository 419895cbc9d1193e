package apply_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestApply_OrdinaryInput(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url, dir := natstest.Start(t).URL(), t.TempDir()
		muster.Serve(t, url)
		run := runWith("--nats", url)
		clitest.Write(t, filepath.Join(dir, "empty.json"), "\n")
		clitest.Write(t, filepath.Join(dir, "b.json"), `{"hive":"h2","agents":{"db":{"state":"up","config":{`+"\n"+`"comand":["db"]}}}}`)
		clitest.Write(t, filepath.Join(dir, "a.yaml"), `x-common: &d {command: [sleep, 900]}
hive: 101
agents:
  web:
    state: up
    config:
      <<: *d
      env: {V: 1.10, M: 0755}
      dir: srv
`)
		expectOutput(t, run("", "apply --dry-run -f", dir), cli.OK, "2 would change",
			"a.yaml:9: agent web: config.dir must be an absolute path", `b.json:2: agent db: config.comand is not a known field`)
		expectOutput(t, run("", "apply -f", dir), cli.OK, "2 changed", `{"command":["sleep",900],"env":{"V":1.10,"M":"0755"},"dir":"srv"}`)
		for agent, want := range map[string]string{
			"{config: {dir: srv, env: {M: 0755, V: 1.10}, command: [sleep, 900]}}": "1 unchanged",
			"{config: {dir: srv, env: {M: 0755, V: 1.1}, command: [sleep, 900]}}":  "CHANGE\n101   web    config.env.V 1.10 → 1.1\n\n",
			"{patch: {env: {D: True}}}": `config.env.D (none) → "True"`,
			"{config: {version: 2}}":    `standard input:2: agent web: config has no "command"`,
		} {
			expectOutput(t, run("hive: 101\nagents: {web: "+agent+"}", "apply --diff -o table -f -"), cli.OK, want)
		}
		expectOutput(t, run("", `declare set h2 db -o table --config {"cmd":["db"]}`), cli.OK, `warning: config.cmd is not a known field`)

		rack := clitest.Write(t, filepath.Join(dir, "rack.toml"), "bootstrap_slots = []\n[rack_network_config]\nrack_subnet_address = 'fd00::/56'\nswitch1.qsfp3.autoneg = true")
		for _, command := range []string{"join start r1 -o table -f", "call join.start.r1 -f"} {
			expectOutput(t, run("", command, rack), cli.Refused, "rack_network_config.switch1.qsfp3.uplink_port_speed")
		}
	})
}

// Commit acf60c8 stored True as true in a config with files. The plan shows the correction.
func TestApply_ShowsACorrectedSpelling(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		run := runWith("--nats", url)
		const file = "hive: h1\nagents: {web: {state: up, config: {command: [echo, a:b, :8080], files: {f: {text: x}}, env: {DEBUG: %s}}}}"
		expectOutput(t, run(fmt.Sprintf(file, "true"), "apply -f -"), cli.OK, `["echo","a:b",":8080"]`)
		expectOutput(t, run(fmt.Sprintf(file, "True"), "apply --diff -o table -f -"), cli.OK, `config.env.DEBUG true → "True"`)
	})
}

func TestApply_SkipsHivesThatLackAFeature(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		run, nc := runWith("--nats", url), natstest.Connect(t, url)
		const hooked wire.Config = `{"command":["sleep",1]}`
		expectOutput(t, run("", "declare create --hives old,new,silent web --state up"), cli.OK)
		expectOutput(t, run("", "declare create hook web --state up --config "+string(hooked)), cli.OK)
		var manifests string
		for hive, report := range map[string]string{
			"old": `{}`, "undeclared": `{}`, "new": `{"features":["scalars"]}`, "silent": "",
			"hook": fmt.Sprintf(`{"wanted_revision":8,"process":"p","agents":{"web":{"state":"up","config_hash":%q}}}`, hooked.Hash()),
		} {
			manifests += "---\nhive: " + hive + "\nagents: {web: {state: up, config: {command: [sleep, 900]}}}\n"
			if report == "" {
				continue
			}
			if _, err := nc.Request("$KV."+wire.BucketReported+"."+hive, []byte(report), 30*time.Second); err != nil {
				t.Fatal(err)
			}
		}
		expectOutput(t, run(manifests, "apply -f - --diff -o table"), cli.Refused, "skipped: upgrade this hive", "3 would change, 2 failed")
		expectOutput(t, run(manifests, "apply -f -"), cli.Refused, `{"hive":"old","error_code":"InvalidRequest","message":"upgrade this hive`, "3 changed, 2 failed")
		expectOutput(t, run("", "declare view old"), cli.OK, `"web":{"state":"up"}`)
		expectOutput(t, run(strings.ReplaceAll(manifests, "900", "'900'"), "apply -f -"), cli.OK, "5 changed")
	})
}

func TestApply_AReaderSeesTheOperatorsDiff(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		dir := t.TempDir()
		muster.Run("perms", "--out", dir, "--role=function:all", "--role=operator:o", "--role=reader:r")
		url := natstest.StartConfig(t, clitest.Write(t, filepath.Join(dir, "server.conf"), "host: 127.0.0.1\njetstream {}\ninclude accounts.conf\n")).URL()
		as := func(user string) []string {
			return []string{"--nats", url, "--context", filepath.Join(dir, user+".json")}
		}
		muster.Start(t, append(as("function.all"), "serve", "declare", "--http=127.0.0.1:0")...).Ready(t)
		operator, reader := runWith(as("operator.o")...), runWith(as("reader.r")...)
		expectOutput(t, operator("", `declare apply h1 --agents old=destroyed,web=up,web.config={"b":1,"a":{"c":2}}`), cli.OK)
		for _, rest := range []string{
			"{web: {state: paused}, db: {state: up, config: {}}}", "{web: {config: {}}}", "{web: {config: {a: {c: 2}, b: 1}}}",
			"{web: {patch: {a: {c: null, d: 3}}}}", "{web: {patch: {a: null, b: null}}}", "{db: {patch: {a: 1}}}",
			"{old: {state: up}}", "{old: {patch: {a: 1}}}", "{old: {state: destroyed, config: {a: 1}}}", "{web: {state: destroyed}}",
			"{db: {state: up}}\nexisting: true", "{}\nif_revision: 9", "{web: {config: {a: " + strings.Repeat("x", wire.ConfigMax) + "}}}",
		} {
			manifest := "hive: h1\nagents: " + rest
			if got, want := reader(manifest, "apply --diff -f -"), operator(manifest, "apply --diff -f -"); got.Code != want.Code || got.Out != want.Out {
				t.Errorf("%.80s:\nreader   %+v\noperator %+v", rest, got, want)
			}
		}
		expectOutput(t, reader("hive: h1\nagents: {web: {state: paused}}", "apply -f -"), cli.Refused, "Permissions Violation")
		expectOutput(t, reader("", "declare view h1"), cli.OK, `"revision":2,`)
		if r := muster.Run(append(as("reader.r"), "status")...); !strings.Contains(r.Out, "h1") {
			t.Errorf("status after --context: %+v", r)
		}
	})
}

func TestDiffs_ShowTheEndOfALongCommand(t *testing.T) {
	tier.Slow(t)
	withAppFleet(t, func(t *testing.T, f appFleet) {
		long := "serve, " + strings.Repeat("--verbose, ", 20) + "--last"
		const want = `"--last"] → …`
		for _, command := range []string{long, long + ", --new"} {
			r := f.run(strings.Replace(appDocument("web", "web"), "serve", command, 1), "apply -f - -o table")
			if expectOutput(t, r, cli.OK); command != long {
				expectOutput(t, r, cli.OK, want, `"--last","--new"]`)
			}
		}
		expectOutput(t, f.run("", "declare history h1 -o table"), cli.OK, want, `"--last","--new"]`)
	})
}

func TestApply_AMistakeInTheMiddleChangesNothing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url, dir := natstest.Start(t).URL(), t.TempDir()
		muster.Serve(t, url)
		run := func(args ...string) clitest.Result {
			return muster.Run(append(args, "--nats", url, "--timeout=30s")...)
		}
		run("declare", "create", "h2", "old", "--state=destroyed")
		clitest.Write(t, filepath.Join(dir, "a.yaml"), "hive: h1\nagents: {web: {state: up}}\n---\nhive: h3\nagents: {web: {state: up}}")
		clitest.Write(t, filepath.Join(dir, "z", "z.json"), `{"hive":"h1","agents":{"db":{"state":"up"}}}`)
		for agent, want := range map[string]string{
			"web: {state: upp}": "m.yaml:3: agents.web.state", "web: {state: up": "m.yaml: line 3: a comma or the closing }", "old: {state: up}": "m.yaml:3: hive h2: AgentDestroyed",
			"web: {state: up, config: {a: " + strings.Repeat("x", 9000) + "}}": "m.yaml:3: hive h2: TooLarge",
		} {
			clitest.Write(t, filepath.Join(dir, "m.yaml"), "hive: h2\nagents:\n  "+agent)
			if r := run("apply", "-f", dir); r.Code != cli.Refused || !strings.Contains(r.Err, want) {
				t.Errorf("want %s: %+v", want, r)
			}
		}
		if r := run("declare", "view", "--hives=h1,h3"); strings.Count(r.Out, "HiveNotDeclared") != 2 {
			t.Fatalf("something was changed: %+v", r)
		}
		clitest.Write(t, filepath.Join(dir, "m.yaml"), "hive: h2\ndry_run: true\nagents: {web: {state: up}}")
		for _, want := range []string{"3 hives: 2 changed, 1 would change.\n", "3 hives: 1 would change, 2 unchanged.\n"} {
			if r := run("apply", "-f", dir); r.Code != cli.OK || r.Err != want {
				t.Errorf("want %s: %+v", want, r)
			}
		}
		if r := run("declare", "history", "h1"); strings.Count(r.Out, `"revision"`) != 1 || strings.Count(r.Out, `"to"`) != 2 {
			t.Errorf("two files for one hive did not produce one revision: %+v", r)
		}
	})
}
