package apply_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestApply_FilesOutsideTheWorkingDirectory(t *testing.T) {
	tier.Slow(t)
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err := errors.Join(err, os.MkdirAll(dir+"/a/repo/fleet", 0o700), os.Symlink("a/repo", dir+"/cwd"),
		os.Symlink("../repo-key", dir+"/a/repo/link"), os.Symlink("..", dir+"/a/repo/up"), os.Symlink("web", dir+"/a/repo/alias")); err != nil {
		t.Fatal(err)
	}
	key, web := clitest.Write(t, dir+"/a/repo-key", "key"), clitest.Write(t, dir+"/a/repo/web", "web")
	t.Chdir(dir + "/cwd")
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		run := runWith("--nats", url)
		for from, isOutside := range map[string]bool{
			"../../repo-key": true, key: true, "../link": true, "../up/repo-key": true,
			"../web": false, web: false, "../alias": false, "../../repo/web": false,
		} {
			clitest.Write(t, "fleet/web.yaml", "app: web\nselect: {role: web}\nconfig: {command: [x], files: {f: {from: "+from+"}}}")
			named := "web.yaml:3: config.files.f ships " + key + ", which is outside the working directory"
			for _, command := range []string{"apply -f fleet --diff -o table", "apply -f fleet --detach"} {
				if r := run("", command); r.Code != cli.OK || strings.Contains(r.Out+r.Err, named) != isOutside {
					t.Errorf("%s: %s: %+v", from, command, r)
				}
			}
			if r := run("", "apply -f fleet --detach --no-outside-files"); isOutside {
				expectOutput(t, r, cli.Refused, named, "copy it there")
			} else {
				expectOutput(t, r, cli.OK)
			}
		}
	})
}
