package connection_test

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// mark is the marker text in the test secrets. It is not a valid host name, so it never causes a
// DNS lookup.
const mark = "hush+hush"

// markedSecrets returns secrets in many forms: valid, truncated, quoted, encoded, and behind
// references. It separately returns URLs for address that contain a secret.
func markedSecrets(t *testing.T, address string) (all, urls []string) {
	t.Helper()
	dir := t.TempDir()
	creds, seed, pair := writeCredentials(t, dir, mark)
	whole, err := os.ReadFile(creds)
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.Seed()
	if err != nil {
		t.Fatal(err)
	}
	file := func(name, text string) string { return clitest.Write(t, filepath.Join(dir, name), text) }
	t.Setenv("HIDDEN", mark)
	t.Setenv("HIDDEN_CREDS", string(whole))
	embedded := func(text string) string { return "data:;base64," + base64.StdEncoding.EncodeToString([]byte(text)) }
	all = []string{
		mark, `"` + mark + `"`, mark + "\n", string(whole), string(whole[:len(whole)/2]), string(key), string(key[:30]), creds, seed, "file://" + creds,
		embedded(string(whole)), embedded(string(whole))[:80], embedded(string(whole)) + "!", embedded(mark), "data:" + mark, "data:," + mark, "data:;base64," + mark,
		"env://HIDDEN", "env://HIDDEN_CREDS", "env://" + mark, "file://" + mark, "nsc://" + mark, "op://" + mark, mark + "://" + mark, "$HIDDEN", "~" + mark,
		file("text", mark), file("cut", string(whole[:len(whole)/2])), file("pem", "-----BEGIN CERTIFICATE-----\n"+mark+"\n-----END CERTIFICATE-----\n"),
		file("broken.json", `{"token":"`+mark+`"`), file("number.json", `{"url":"`+address+`","`+mark+`":1,"token":`+"12"+`,"user":"`+mark+`"}`),
	}
	for _, user := range []string{mark, "u:" + mark, mark + ":" + mark, "u:" + mark + "/" + mark, "u:%" + mark, "u:" + mark + "@" + mark, "u:" + mark + "#", `u:"` + mark} {
		for _, scheme := range []string{"nats://", "tls://", "", "http://", "nats:/", "socks5://"} {
			urls = append(urls, scheme+user+"@"+address, `"`+scheme+user+"@"+address+`"`)
		}
	}
	return all, urls
}

// checkNoSecret fails the test if text contains a secret, in plain or base64 form.
func checkNoSecret(t *testing.T, where, text string) {
	t.Helper()
	if i := strings.Index(strings.ToLower(text), "hush"); i >= 0 {
		t.Errorf("%s: a secret shows in %q", where, text[max(0, i-60):min(len(text), i+60)])
	}
	rest := strings.ReplaceAll(text, "://[hidden]@", "")
	if string(cli.Hide([]byte(rest))) != rest || strings.Contains(text, "LS0tLS") || strings.Contains(text, "aHVzaC") {
		t.Errorf("%s: a secret shows in %.300q", where, text)
	}
}

// onlyCall is a program with only the call command, because building the command-line parser is
// most of the cost of a run.
var onlyCall = clitest.Of[struct {
	Call call.Command `cmd:""`
}](kong.Vars(builtin.Vars()))

// TestSecrets_NeverAppearInOutputOrLogs puts marked secrets into every NATS context field, variable and flag,
// and checks that none appears in the output or logs.
func TestSecrets_NeverAppearInOutputOrLogs(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) { o.Username, o.Password = "somebody", "else" }))
		address := strings.TrimPrefix(node.URL(), "nats://")
		bin := t.TempDir()
		clitest.Write(t, filepath.Join(bin, "nsc"), "#!/bin/sh\necho "+mark+" >&2\necho "+mark+"\nexit 1\n")
		if err := os.Chmod(filepath.Join(bin, "nsc"), 0o700); err != nil { //nolint:gosec // it is run
			t.Fatal(err)
		}
		t.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
		context := filepath.Join(t.TempDir(), "c.json")
		messages, logs := map[string]bool{}, map[string]int{}
		try := func(where string, args ...string) {
			r := onlyCall.Run(append([]string{"call", "declare.list", "--timeout", "1s"}, args...)...)
			checkNoSecret(t, where, r.Out+r.Err)
			if r.Code != cli.Usage && r.Code != cli.Unavailable {
				t.Errorf("%s: exit %d, %s", where, r.Code, r.Err)
			}
			place, _, _ := strings.Cut(where, ",")
			if messages[r.Err] = true; r.Code != cli.Unavailable || logs[place] == 1 {
				return
			}
			logs[place]++
			d := muster.Start(t, append([]string{"hive", "--name", "h1"}, args...)...)
			natstest.Eventually(t, 10*time.Second, "a connection error", func() bool { return d.Err.String() != "" || len(d.Code) > 0 })
			d.Stop(t)
			checkNoSecret(t, where+", log", d.Out.String()+d.Err.String())
		}
		all, urls := markedSecrets(t, address)
		for i, secret := range append(all, urls...) {
			fits := func(place string) bool { // URLs are tried in only a few settings
				return i < len(all) || slices.Contains([]string{"url", "socks_proxy", "creds", "token", "NATS_URL", "NATS_SOCKS_PROXY", "--nats"}, place)
			}
			for _, member := range []string{
				"url", "socks_proxy", "token", "user", "password", "creds", "nkey", "cert", "key", "ca", "nsc", "jetstream_domain",
				"jetstream_api_prefix", "jetstream_event_prefix", "inbox_prefix", "user_jwt", "user_seed", "description", "color_scheme", "windows_cert_store",
			} {
				if !fits(member) {
					continue
				}
				members := map[string]string{"url": node.URL(), member: secret}
				for _, beside := range [][2]string{{"password", "user"}, {"user_seed", "user_jwt"}, {"cert", "key"}, {"key", "cert"}} {
					if member == beside[0] {
						members[beside[1]] = secret
					}
				}
				text := "{"
				for name, value := range members {
					text += fmt.Sprintf("%q:%q,", name, value)
				}
				clitest.Write(t, context, strings.TrimSuffix(text, ",")+"}")
				try(fmt.Sprintf("member %s, secret %d", member, i), "--context", context)
			}
			for _, variable := range []string{
				"NATS_URL", "NATS_CREDS", "NATS_CONTEXT", "NATS_CA", "MUSTER_INBOX_PREFIX", "NATS_USER", "NATS_PASSWORD", "NATS_TOKEN", "NATS_NKEY",
				"NATS_JWT", "NATS_SEED", "NATS_CERT", "NATS_KEY", "NATS_SOCKS_PROXY",
			} {
				if !fits(variable) {
					continue
				}
				t.Setenv("NATS_URL", node.URL())
				t.Setenv(variable, secret)
				try(fmt.Sprintf("variable %s, secret %d", variable, i))
				t.Setenv(variable, "")
			}
			for _, flag := range []string{"--nats", "--creds", "--context", "--tlsca", "--inbox-prefix"} {
				if !fits(flag) {
					continue
				}
				t.Setenv("NATS_URL", node.URL())
				try(fmt.Sprintf("flag %s, secret %d", flag, i), flag+"="+secret)
				t.Setenv("NATS_URL", "")
			}
		}
		if len(messages) < 30 {
			t.Errorf("only %d errors were seen", len(messages))
		}
		if testing.Verbose() {
			for text := range messages {
				t.Log(text)
			}
		}
	})
}
