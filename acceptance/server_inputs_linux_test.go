package acceptance

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"muster/client"
	"muster/internal/testing/tier"
)

// asUTF16 returns ASCII text as Windows PowerShell saves it.
func asUTF16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(strings.ReplaceAll(text, "\n", "\r\n"), ""), "\x00") + "\x00"
}

func TestServer_AcceptsReformattedInputFiles(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.secret = c.writeFile("secret", asUTF16(`"`+c.must("server", "keygen")+"\"\n"))
	c.start(0)
	c.waitReady()

	t.Run("token file", func(t *testing.T) {
		args := []string{"hive", "--store", c.path("h$1"), "--address", "3f2a9c1b0d4e", "--token-file", c.path("token")}
		token := c.asAdmin("user", "add", "hive:h1")
		for i, text := range []string{asUTF16(`"` + token + "\"\n"), "used\n", "\x00\x00\x00\x00\x01", c.asAdmin("user", "add", "hive:h2")} {
			c.writeFile("token", text)
			hive := c.launch(args...)
			if i > 0 {
				hive.waitLog("using the saved user")
			}
			agent := "a" + strings.Repeat("a", i)
			admin := c.connect(c.admin(0))
			createAgent(t, admin, "h1", agent, "")
			waitHive(t, admin, "h1", isInSync)
			hive.signal(syscall.SIGTERM)
			hive.waitExit(startLimit)
		}
		c.refused(2, "choose another store", "hive", "--store", c.path("h$1"), "--token", c.asAdmin("user", "add", "hive:h3"))
	})

	t.Run("context", func(t *testing.T) {
		token := c.asAdmin("user", "add", "operator:alice")
		c.refused(2, "for a variable", "login", token, "--out", c.path("a$b/x.json"))
		c.writeFile("web.crt", "another certificate")
		c.refused(2, "would overwrite", "login", token, "--out", c.path("web.json"))
		c.must("login", token, "--out", c.path("here/app.json")) // the token is still unused

		there := t.TempDir()
		for path, text := range filesUnder(t, c.path("here")) {
			text = "  " + strings.ReplaceAll(text, "\n", " \n  ") // as if copied from a page
			if err := os.WriteFile(filepath.Join(there, filepath.Base(path)), []byte(asUTF16(text)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.RemoveAll(c.path("here")); err != nil {
			t.Fatal(err)
		}
		copied := filepath.Join(there, "app.json")
		c.must("declare", "list", "--context", copied)
		c.must("login", token, "--out", copied)
		if _, err := client.Declare(c.connect(copied)).Status(t.Context(), "h1"); err != nil {
			t.Error(err)
		}
	})
}
