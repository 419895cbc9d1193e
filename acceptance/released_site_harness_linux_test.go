package acceptance

import (
	"fmt"
	"os"
	"slices"
)

// siteDocument is an app with what the fourth release added: a directory, a template and a release
// command. That command appends the version to a file, whose path is to be filled in.
const siteDocument = `app: site
select: {role: web}
release: [sh, -c, 'cat app/data/version >>%s']
config:
  command: [sleep, "600"]
  files:
    app: {from: site}
    conf: {template: "{{KEY}}@{{MUSTER_HIVE}}"}
  env: {KEY: {secret: site-key}}
rollout: {steps: [100%%], healthy_for: 100ms, deadline: 2m}
`

// siteKey is the value of the secret site-key.
const siteKey = "marked-site-key-0123"

// shipSite applies a version of the app site with c's binary.
func (f *mixedFleet) shipSite(c *serverCluster, version string) {
	f.t.Helper()

	if err := os.MkdirAll(c.path("site/data"), 0o700); err != nil {
		f.t.Fatal(err)
	}
	c.writeFile("site/data/version", version+"\n")

	script := c.writeFile("site/show", "#!/bin/sh\ncat app/data/version\n")
	if err := os.Chmod(script, 0o700); err != nil {
		f.t.Fatal(err)
	}

	document := c.writeFile("site.yaml", fmt.Sprintf(siteDocument, c.path("migrations")))
	f.command(c, "apply", "-f", document)
}

// checkSite checks a hive's files of the app site, and runs one of them there with c's binary.
func (f *mixedFleet) checkSite(c *serverCluster, hive, version string) {
	f.t.Helper()

	out := c.must("app", "run", "site", "--hive", hive, "--context", f.operator, "--", "app/show")
	if out != version {
		f.t.Errorf("a run on %s prints %q, want %q", hive, out, version)
	}

	conf := readLines(f.t, c.path(hive+"/agents/site/conf"))
	if !slices.Equal(conf, []string{siteKey + "@" + hive}) {
		f.t.Errorf("%s has rendered the template as %q", hive, conf)
	}
}

// checkMigrations checks that the site's release command has run once for each of these versions.
func (f *mixedFleet) checkMigrations(versions ...string) {
	f.t.Helper()

	got := readLines(f.t, f.old.path("migrations"))
	if !slices.Equal(got, versions) {
		f.t.Errorf("the release command has run for %q, want %q", got, versions)
	}
}

// addHive enrols a hive of c's binary, with an empty store and the label role=web.
func (f *mixedFleet) addHive(c *serverCluster, hive string) {
	f.t.Helper()

	token := c.asAdmin("user", "add", "hive:"+hive)
	f.hives[hive] = c.startHive(hive, "--token", token)
	f.hiveNames = append(f.hiveNames, hive)
	setLabel(f.t, f.nc, hive, "role", "web")
}
