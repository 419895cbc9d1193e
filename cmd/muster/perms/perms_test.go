package perms

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"golang.org/x/crypto/bcrypt"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/network"
	"muster/internal/server/role"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// Invalid roles are rejected, including names that could inject text into a configuration file or
// subject.
func TestPerms_RejectsInvalidRoles(t *testing.T) {
	for _, role := range []string{
		"", "nobody", "hive", "hive:", "hive:h1:h2", "hive:*", "hive:>", "hive:h1.h2", `hive:h"1`, "hive:h1\n", "hive:h1 x", "hive:{{name()}}", "hive:$PATH",
		"hive:_req", "sled", "sled:P", "sled:P:S:H:T", "sled:P:S:*", "sled:P:*", "sled:*:S", "sled::S", "function", "function:", "function:status", "function:No_thing", "function:>",
		"operator:a:b", "operator:a.b", "operator:", "reader:>", "trigger:*", "hive:" + strings.Repeat("h", 65),
	} {
		for _, format := range []string{"conf", "jwt"} {
			dir := filepath.Join(t.TempDir(), "users")
			if r := muster.Run("perms", "--format", format, "--out", dir, "--role", role); r.Code != cli.Usage || r.Err == "" {
				t.Errorf("role %q as %s: exit %d, %s", role, format, r.Code, r.Out)
			}
			if _, err := os.Stat(dir); err == nil {
				t.Errorf("role %q as %s left files behind", role, format)
			}
		}
	}
}

// Later runs reuse the servers and CA of the existing contexts, unless --url is given.
func TestPerms_RerunReusesServersAndCA(t *testing.T) {
	tier.Slow(t)
	for _, format := range []string{"conf", "jwt"} {
		dir := filepath.Join(t.TempDir(), "users")
		perms := func(args ...string) {
			t.Helper()
			if r := muster.Run(append([]string{"perms", "--format", format, "--out", dir}, args...)...); r.Code != cli.OK {
				t.Fatalf("%v: exit %d, %s", args, r.Code, r.Err)
			}
		}
		says := func(user, url, ca string) {
			t.Helper()
			var s struct{ URL, CA string }
			if err := json.Unmarshal([]byte(clitest.Files(t, dir)[user+".json"]), &s); err != nil || s.URL != url || s.CA != ca {
				t.Errorf("%s: the context of %s is %+v, %v", format, user, s, err)
			}
		}
		perms("--role", "operator")
		says("operator.operator", "nats://127.0.0.1:4222", "")
		perms("--role", "operator", "--url", "tls://n1:4222", "--tlsca", "/ca.crt")
		perms("--role", "hive:h1")
		perms()
		says("operator.operator", "tls://n1:4222", "/ca.crt")
		says("hive.h1", "tls://n1:4222", "/ca.crt")
		perms("--role", "hive:h1", "--url", "nats://n2:4222")
		says("hive.h1", "nats://n2:4222", "")
	}
}

// Generated files are readable only by their owner, and are unchanged when users are added.
// accounts.conf contains no private key.
func TestPerms_FilesArePrivateAndStable(t *testing.T) {
	for _, format := range []string{"conf", "jwt"} {
		dir := filepath.Join(t.TempDir(), "users")
		perms := func(roles ...string) {
			t.Helper()
			args := []string{"perms", "--format", format, "--out", dir}
			for _, r := range roles {
				args = append(args, "--role", r)
			}
			if r := muster.Run(args...); r.Code != cli.OK {
				t.Fatalf("%v: exit %d, %s", args, r.Code, r.Err)
			}
		}
		perms("operator", "hive:h1")
		before := clitest.Files(t, dir)
		perms("hive:h2")
		after := clitest.Files(t, dir)
		for name, text := range before {
			if name != "accounts.conf" && after[name] != text {
				t.Errorf("%s: %s was changed by adding a user", format, name)
			}
		}
		if token := strings.TrimSpace(after["keys/operator.jwt"]); !strings.Contains(after["accounts.conf"], token) || format == "jwt" && token == "" {
			t.Errorf("%s: the operator JWT has changed, so a running server would refuse to reload", format)
		}
		perms() // as after an upgrade; adds no users
		if again := clitest.Files(t, dir); len(again) != len(after) {
			t.Errorf("%s: %d files after another call without roles, %d before", format, len(again), len(after))
		}
		if len(after) != len(before)+2 {
			t.Errorf("%s: %d files, %d before", format, len(after), len(before))
		}
		for name := range after {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("%s: %s has mode %v, %v", format, name, info.Mode(), err)
			}
			if name == "accounts.conf" && regexp.MustCompile(`\bS[UAOX][A-Z2-7]{56}\b`).MatchString(after[name]) {
				t.Errorf("%s: accounts.conf contains a seed", format)
			}
		}
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: the directory has mode %v, %v", format, info.Mode(), err)
		}
		for _, user := range []string{"operator.operator", "hive.h1", "hive.h2"} {
			if after[user+".json"] == "" || format == "conf" && !strings.Contains(after["accounts.conf"], "# "+user+"\n") {
				t.Errorf("%s: %s is missing from accounts.conf", format, user)
			}
		}
		r := muster.Run("perms", "--out", dir, "--role", "reader:late")
		if _, err := os.Stat(filepath.Join(dir, "reader.late.creds")); r.Code != cli.OK || (err == nil) != (format == "jwt") {
			t.Errorf("%s directory without --format: exit %d, %s, credentials: %v", format, r.Code, r.Err, err)
		}
		other := map[string]string{"conf": "jwt", "jwt": "conf"}[format]
		if r := muster.Run("perms", "--format", other, "--out", dir, "--role", "operator"); r.Code != cli.Usage {
			t.Errorf("%s over %s: exit %d", other, format, r.Code)
		}
	}
	if r := muster.Run("perms", "--format", "jwt"); r.Code != cli.Usage {
		t.Errorf("jwt without --out: exit %d, %s", r.Code, r.Out)
	}
}

// A server accepts the printed configuration, with passwords or bcrypt hashes from its environment.
func TestPerms_ServerAcceptsPrintedConf(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := muster.Run("perms", "--role", "hive:h-1", "--role", "operator")
		if r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		const secret = "not-in-the-file"
		hash, err := bcrypt.GenerateFromPassword([]byte(secret), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		t.Setenv("MUSTER_PASSWORD_hive_h_1", strconv.Quote(string(hash)))
		t.Setenv("MUSTER_PASSWORD_operator_operator", secret)
		file := clitest.Write(t, filepath.Join(t.TempDir(), "server.conf"), "jetstream: {}\n"+r.Out)
		node := natstest.StartConfig(t, file)
		nc := natstest.Connect(t, node.URL(), nats.UserInfo("hive.h-1", secret))
		if _, err := nc.Request("muster.declare.view.h-1", nil, 100*time.Millisecond); err == nil {
			t.Error("a hive may ask")
		}
		natstest.Connect(t, node.URL(), nats.UserInfo("operator.operator", secret))
		if bad, err := network.ConnectNATS(node.URL(), nats.UserInfo("operator.operator", "other")); err == nil {
			bad.Close()
			t.Error("the server accepted a wrong password")
		}
	})
}

// The holder of the hive signing key can create hive users, but cannot give them more permissions.
func TestPerms_SigningKeysAreScoped(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "users")
		if r := muster.Run("perms", "--format", "jwt", "--out", dir, "--role", "operator"); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		a, err := openAuthority(filepath.Join(dir, "keys"), nil)
		if err != nil {
			t.Fatal(err)
		}
		conf := clitest.Write(t, filepath.Join(dir, "server.conf"), "jetstream: {}\ninclude accounts.conf\n")
		node := natstest.StartConfig(t, conf)
		creds, err := a.newCredentials(role.Role{Kind: role.Hive, Names: []string{"h9"}})
		if err != nil {
			t.Fatal(err)
		}
		nc := natstest.Connect(t, node.URL(), nats.UserCredentials(clitest.Write(t, filepath.Join(dir, "h9.creds"), string(creds))))
		// the hive may not subscribe to the default inbox
		m, err := nc.Request("$SYS.REQ.USER.INFO", nil, 100*time.Millisecond)
		if err == nil {
			t.Fatalf("a hive subscribed to another user's inbox: %s", m.Data)
		}
		nc = natstest.Connect(t, node.URL(), nats.UserCredentials(filepath.Join(dir, "h9.creds")), nats.CustomInboxPrefix("_INBOX.hive.h9"))
		if m, err = nc.Request("$SYS.REQ.USER.INFO", nil, 5*time.Second); err != nil {
			t.Fatal(err)
		}
		permissions := string(m.Data)
		if want := `$KV.muster_reported.h9`; !strings.Contains(permissions, want) || strings.Contains(permissions, "{{") {
			t.Errorf("a hive added without touching the server has %s", permissions)
		}
		// A directory with only that signing key can create hive users and no others.
		enrol := filepath.Join(t.TempDir(), "enrol")
		for _, name := range []string{"outside.pub", "signs.hive.nk"} {
			key, err := os.ReadFile(filepath.Join(dir, "keys", name))
			if err != nil {
				t.Fatal(err)
			}
			clitest.Write(t, filepath.Join(enrol, "keys", name), string(key))
		}
		if r := muster.Run("perms", "--out", enrol, "--role", "hive:h10"); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		natstest.Connect(t, node.URL(), nats.UserCredentials(filepath.Join(enrol, "hive.h10.creds")))
		if r := muster.Run("perms", "--format", "jwt", "--out", enrol, "--role", "operator"); r.Code != cli.Usage {
			t.Errorf("creating an operator with the hives' signing key: exit %d, %s", r.Code, r.Err)
		}
		if files := clitest.Files(t, enrol); files["accounts.conf"] != "" || len(files) != 4 {
			t.Errorf("%d files in the directory with only the hives' signing key", len(files))
		}
		// The server rejects a user whose JWT sets its own permissions instead of using the key's
		// scope.
		token, err := jwt.ParseDecoratedJWT(creds)
		if err != nil {
			t.Fatal(err)
		}
		c, err := jwt.DecodeUserClaims(token)
		if err != nil {
			t.Fatal(err)
		}
		c.SetScoped(false)
		c.Permissions.Pub.Allow.Add(">")
		forged, err := c.Encode(a.signing[role.Hive])
		if err != nil {
			t.Fatal(err)
		}
		seed, err := jwt.ParseDecoratedUserNKey(creds)
		if err != nil {
			t.Fatal(err)
		}
		text, err := seed.Seed()
		if err != nil {
			t.Fatal(err)
		}
		both, err := jwt.FormatUserConfig(forged, text)
		if err != nil {
			t.Fatal(err)
		}
		if nc, err := network.ConnectNATS(node.URL(), nats.UserCredentials(clitest.Write(t, filepath.Join(dir, "forged.creds"), string(both)))); err == nil {
			nc.Close()
			t.Error("the hives' signing key granted permissions beyond its scope")
		}
		for name, s := range allScopes(nil) {
			for _, list := range [][]string{s.Publish, s.Subscribe} {
				for _, subject := range list {
					if strings.Contains(subject, "$1") || strings.Contains(subject, "$2") || strings.Contains(subject, "..") {
						t.Errorf("%s: %s", name, subject)
					}
				}
			}
		}
	})
}

// muster runs a program that has only this package's commands.
var muster = clitest.Of[struct {
	Perms Command `cmd:""`
	Certs Certs   `cmd:""`
}]()
