package perms

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
)

// remove deletes the files that match patterns, as if an operator had moved them to other machines.
func remove(t *testing.T, dir string, patterns ...string) {
	t.Helper()
	for _, p := range patterns {
		files, err := filepath.Glob(filepath.Join(dir, p))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %d files, %v", p, len(files), err)
		}
		for _, file := range files {
			if err := os.RemoveAll(file); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A user remains in accounts.conf after its key has been moved to the user's machine.
func TestPerms_KeepsUsersWhoseKeysWereMoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	perms := func(args ...string) (users map[string]string, out string) {
		t.Helper()
		r := muster.Run(append([]string{"perms", "--out", dir}, args...)...)
		if r.Code != cli.OK {
			t.Fatalf("%v: exit %d, %s", args, r.Code, r.Err)
		}
		users = map[string]string{}
		for _, m := range regexp.MustCompile(`nkey: "(\w+)" # (\S+)\n`).FindAllStringSubmatch(clitest.Files(t, dir)["accounts.conf"], -1) {
			users[m[2]] = m[1]
		}
		return users, r.Out
	}
	before, _ := perms("--role", "function:all", "--role", "hive:h1", "--role", "sled:P:S")
	remove(t, dir, "function.all.*", "hive.h1.*", "sled.P.S.*")
	if after, _ := perms(); !maps.Equal(after, before) || len(before) != 3 {
		t.Errorf("after an upgrade the users are %v, previously %v", after, before)
	}
	after, _ := perms("--role", "hive:h7")
	if h7 := after["hive.h7"]; h7 == "" || len(after) != 4 {
		t.Errorf("after adding a hive the users are %v, previously %v", after, before)
	}
	again, out := perms("--role", "hive:h1")
	if !maps.Equal(again, after) || !strings.Contains(out, "hive.h1") || !strings.HasSuffix(out, "\n") {
		t.Errorf("after adding an existing hive the users are %v, previously %v; output: %s", again, after, out)
	}

	recipe := regexp.MustCompile(`(?m)^    (sed .*)\n    \./muster perms --out cluster$`).FindStringSubmatch(clitest.Files(t, "../../../docs")["security.md"])
	if recipe == nil {
		t.Fatal("docs/security.md has no recipe for removing a user")
	}
	cmd := exec.Command("sh", "-c", recipe[1])
	cmd.Dir = filepath.Dir(dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v, %s", recipe[1], err, out)
	}
	if after, _ = perms(); after["hive.h1"] != "" || len(after) != 3 {
		t.Errorf("after removing h1 the users are %v", after)
	}
	if after, _ = perms("--role", "hive:h1"); after["hive.h1"] == "" || after["hive.h1"] == before["hive.h1"] {
		t.Errorf("h1 has the key %q, previously %q", after["hive.h1"], before["hive.h1"])
	}
}

// A signing key remains trusted after it has been moved to the machine that enrolls hives, because
// existing hives depend on it.
func TestPerms_KeepsSigningKeysThatWereMoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "users")
	perms := func(role string, want int) (signs map[string]string) {
		t.Helper()
		if r := muster.Run("perms", "--format", "jwt", "--out", dir, "--role", role); r.Code != want {
			t.Fatalf("exit %d, want %d: %s", r.Code, want, r.Err)
		}
		signs = map[string]string{}
		for _, token := range regexp.MustCompile(`"ey[^"]+"`).FindAllString(clitest.Files(t, dir)["accounts.conf"], -1) {
			c, err := jwt.DecodeAccountClaims(strings.Trim(token, `"`))
			if err != nil { // the operator JWT
				continue
			}
			for key, s := range c.SigningKeys {
				signs[s.(*jwt.UserScope).Role] = key
			}
		}
		return signs
	}
	before := perms("hive:h1", cli.OK)
	remove(t, dir, "keys/signs.hive.nk", "keys/outside.nk")
	if after := perms("operator", cli.OK); !maps.Equal(after, before) || len(before) != len(allScopes(nil)) {
		t.Errorf("keys %v, before %v", after, before)
	}
	perms("hive:h2", cli.Usage) // needs the signing key
	remove(t, dir, "keys/signs.hive.*")
	if after := perms("hive:h2", cli.OK); after["hive"] == before["hive"] || after["sled"] != before["sled"] {
		t.Errorf("with a new key for hives: %v, previously %v", after, before)
	}
	remove(t, dir, "keys/account.nk")
	perms("hive:h3", cli.Usage)
}

// The command refuses to overwrite an accounts.conf if that would lock out users.
func TestPerms_RefusesToLockOutUsers(t *testing.T) {
	made := func(format string) string {
		t.Helper()
		dir := filepath.Join(t.TempDir(), "users")
		if r := muster.Run("perms", "--format", format, "--out", dir); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		return clitest.Files(t, dir)["accounts.conf"]
	}
	conf, operator := made("conf"), made("jwt")
	for _, c := range []struct{ what, format, conf string }{
		{"users with passwords", "conf", muster.Run("perms").Out},
		{"a user put in by hand", "conf", strings.Replace(conf, "users: [", "users: [\n{nkey: UABC}", 1)},
		{"an unknown role", "conf", strings.ReplaceAll(conf, "function.all", "function.gone")},
		{"made by hand", "conf", "accounts { A { users: [ {user: a, password: b} ] } }"},
		{"made by hand", "jwt", "accounts { A { users: [ {user: a, password: b} ] } }"},
		{"an operator's", "conf", operator},
		{"users with keys", "jwt", conf},
		{"without the operator's keys", "jwt", operator},
	} {
		for _, role := range [][]string{nil, {"--role", "hive:h7"}} {
			dir := t.TempDir()
			clitest.Write(t, filepath.Join(dir, "accounts.conf"), c.conf)
			r := muster.Run(append([]string{"perms", "--format", c.format, "--out", dir}, role...)...)
			if files := clitest.Files(t, dir); r.Code != cli.Usage || len(files) != 1 || files["accounts.conf"] != c.conf {
				t.Errorf("%s, %s: exit %d, %d files, %s", c.what, c.format, r.Code, len(files), r.Err)
			}
		}
	}
}

// An accounts.conf from an older release does not pass the sender's identity on with requests.
// Running the command again upgrades the file and keeps its users.
func TestPerms_UpgradeSharesSenderIdentity(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	perms := func(args ...string) string {
		t.Helper()
		if r := muster.Run(append([]string{"perms", "--out", dir}, args...)...); r.Code != cli.OK {
			t.Fatalf("%v: exit %d, %s", args, r.Code, r.Err)
		}
		return clitest.Files(t, dir)["accounts.conf"]
	}
	now := perms("--role", "operator", "--role", "hive:h1")
	old := strings.ReplaceAll(now, ", share: true", "")
	if old == now {
		t.Fatal("no import shares the sender's identity")
	}
	clitest.Write(t, filepath.Join(dir, "accounts.conf"), old)
	if again := perms(); again != now {
		t.Errorf("the upgraded accounts.conf is %s", again)
	}
	for line := range strings.Lines(now) { // stored messages must not carry the sender's address and JWT
		if shares, stored := strings.Contains(line, "share"), strings.Contains(line, "muster.trigger.") || strings.Contains(line, `"$KV`); shares && stored {
			t.Errorf("this import would store the sender's identity with the message: %s", line)
		}
	}
}

// In the jwt format, the existing users are those with credentials in --out. They are always
// counted, and a run without --role updates their NATS contexts but not their credentials.
func TestPerms_JWTRerunFindsExistingUsers(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "users")
	perms := func(wantUsers string, args ...string) map[string]string {
		t.Helper()
		r := muster.Run(append([]string{"perms", "--format", "jwt", "--out", dir}, args...)...)
		if want := wantUsers + " users in " + dir + "\n"; r.Code != cli.OK || r.Out != want {
			t.Errorf("%v: got %+v, want %q", args, r, want)
		}
		return clitest.Files(t, dir)
	}
	before := perms("2", "--role", "operator", "--role", "hive:h1")
	const url = "nats://127.0.0.1:4333"
	after := perms("2", "--url", url)
	if after["hive.h1.creds"] != before["hive.h1.creds"] {
		t.Error("the rerun replaced the credentials")
	}
	if !strings.Contains(after["hive.h1.json"], url) {
		t.Errorf("the context lacks the new URL: %s", after["hive.h1.json"])
	}
	perms("3", "--role", "hive:h1", "--role", "hive:h2")
}

// A user that was revoked with nsc stays revoked when accounts.conf is generated again.
func TestPerms_KeepsRevocations(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	outside := func() (token string, claims *jwt.AccountClaims) {
		t.Helper()
		if r := muster.Run("perms", "--format", "jwt", "--out", dir); r.Code != cli.OK {
			t.Fatalf("exit %d, %s", r.Code, r.Err)
		}
		for _, token := range encodedJWT.FindAllString(clitest.Files(t, dir)["accounts.conf"], -1) {
			if c, err := jwt.DecodeAccountClaims(token); err == nil && c.Name == "MUSTER_OUTSIDE" {
				return token, c
			}
		}
		t.Fatal("accounts.conf lacks the account")
		return "", nil
	}
	token, claims := outside()
	claims.Revoke("UKEY")
	a, err := openAuthority(filepath.Join(dir, "keys"), nil)
	if err != nil {
		t.Fatal(err)
	}
	edited, err := claims.Encode(a.operator)
	if err == nil {
		err = writePrivateFile(filepath.Join(dir, "accounts.conf"), []byte(strings.Replace(clitest.Files(t, dir)["accounts.conf"], token, edited, 1)))
	}
	if _, again := outside(); err != nil || !maps.Equal(again.Revocations, claims.Revocations) {
		t.Errorf("revocations %v, %v", again.Revocations, err)
	}
}

func TestPerms_GrantsStayUntilTheFunctionIsNamedAgain(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct {
		args    string
		code    int
		granted bool
	}{
		{"--role function:shop --sends bank.credit", cli.OK, true},
		{"--role hive:h1", cli.OK, true},
		{"--role function:shop --sends bank", cli.Usage, true},
		{"--role hive:h1 --sends bank.debit", cli.Usage, true},
		{"--role function:shop", cli.OK, false},
	} {
		r := muster.Run(append([]string{"perms", "--out", dir}, strings.Fields(step.args)...)...)
		if granted := strings.Contains(clitest.Files(t, dir)["accounts.conf"], `"muster.trigger.bank.credit.>"`); r.Code != step.code || granted != step.granted {
			t.Errorf("%s: granted: %v; %+v", step.args, granted, r)
		}
	}
}
