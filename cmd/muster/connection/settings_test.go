package connection_test

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
)

// Credentials may come from a context, a file, the environment or nsc, as with the nats CLI.
func TestSettings_MatchTheNATSCLI(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url, door := startNamedServer(t, "A")
		dir := t.TempDir()
		creds, seed, pair := writeCredentials(t, dir, "of-a-user")
		read := func(file string) string {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			return string(text)
		}
		embedded := func(text string) string { return "data:;base64," + base64.StdEncoding.EncodeToString([]byte(text)) }
		clitest.Write(t, filepath.Join(dir, "nsc"), "#!/bin/sh\n[ \"$*\" = 'generate profile nsc://O/A/U' ] && echo '"+`{"user_creds":"`+creds+`","operator":{"service":["`+url+`"]}}`+"'\n")
		if err := os.Chmod(filepath.Join(dir, "nsc"), 0o700); err != nil { //nolint:gosec // it is run
			t.Fatal(err)
		}
		t.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
		t.Setenv("OF_A_USER", read(creds))
		t.Setenv("PASSWORD", "pass word")
		t.Setenv("DIR", dir)
		type members map[string]any
		for name, c := range map[string]struct {
			context members
			env     map[string]string
			signs   bool
			user    string
			token   string // or password
		}{
			"creds":                       {context: members{"creds": creds}, signs: true},
			"creds in the directory $DIR": {context: members{"creds": "$DIR/of-a-user.creds"}, signs: true},
			"creds by URL":                {context: members{"creds": "file://" + creds}, signs: true},
			"creds, embedded":             {context: members{"creds": embedded(read(creds))}, signs: true},
			"creds in the environment":    {context: members{"creds": "env://OF_A_USER"}, signs: true},
			"creds of nsc":                {context: members{"creds": "nsc://O/A/U"}, signs: true},
			"nsc, with its servers":       {context: members{"nsc": "nsc://O/A/U", "url": ""}, signs: true},
			"nkey":                        {context: members{"nkey": seed}, signs: true},
			"nkey, embedded":              {context: members{"nkey": embedded(read(seed))}, signs: true},
			"token and seed of a user":    {context: members{"user_jwt": "of-a-user", "user_seed": embedded(read(seed))}, signs: true},
			"user and password":           {context: members{"user": "anna", "password": "secret"}, user: "anna", token: "secret"},
			"password in the environment": {context: members{"user": "anna", "password": "env://PASSWORD"}, user: "anna", token: "pass word"},
			"password in a file":          {context: members{"user": "anna", "password": "file://" + clitest.Write(t, filepath.Join(dir, "password"), "secret\r\n")}, user: "anna", token: "secret"},
			"token":                       {context: members{"token": "secret"}, token: "secret"},
			"fields of other tools":       {context: members{"token": "secret", "windows_ca_certs_match": nil, "tls_first": false, "later": members{"a": 1}, "n": 7}, token: "secret"},
			"NATS_USER, NATS_PASSWORD":    {env: map[string]string{"NATS_USER": "anna", "NATS_PASSWORD": "secret\n"}, user: "anna", token: "secret"},
			"NATS_USER alone is a token":  {env: map[string]string{"NATS_USER": "secret"}, token: "secret"},
			"NATS_TOKEN":                  {env: map[string]string{"NATS_TOKEN": "secret"}, token: "secret"},
			"NATS_NKEY":                   {env: map[string]string{"NATS_NKEY": seed}, signs: true},
			"NATS_CREDS, embedded":        {env: map[string]string{"NATS_CREDS": embedded(read(creds)), "NATS_USER": "anna"}, signs: true},
			"NATS_URL with its user":      {env: map[string]string{"NATS_URL": " nats://anna:secret@" + strings.TrimPrefix(url, "nats://") + "\n"}, user: "anna", token: "secret"},
		} {
			t.Setenv("NATS_URL", url)
			args := []string{"call", "who.are.you"}
			if c.context != nil {
				if _, ok := c.context["url"]; !ok {
					c.context["url"] = url
				}
				text, err := json.Marshal(c.context)
				if err != nil {
					t.Fatal(err)
				}
				args = append(args, "--context", clitest.Write(t, filepath.Join(t.TempDir(), "c.json"), string(text)))
			}
			door.last.Store(nil)
			if r := runWithEnv(t, c.env, args...); r.Out != "A\n" {
				t.Fatalf("%s: %+v", name, r)
			}
			was := door.last.Load()
			if was.user != c.user || was.token != c.token {
				t.Errorf("%s: was user %q with %q, want %q with %q", name, was.user, was.token, c.user, c.token)
			}
			if signed := len(was.sig) > 0 && pair.Verify(was.nonce, was.sig) == nil; signed != c.signs {
				t.Errorf("%s: signed by the user's key: %t", name, signed)
			}
		}
	})
}

func TestSettings_ErrorsNameTheCause(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, c := range []struct{ variable, value, wantErr string }{
			{"NATS_URL", `"nats://127.0.0.1:4222"`, "quotes"},
			{"NATS_URL", `'nats://127.0.0.1:4222'`, "quotes"},
			{"NATS_URL", `nats://127.0.0.1:1,"nats://127.0.0.1:2"`, "a quote"},
			{"NATS_URL", " \n", "is blank"},
			{"NATS_URL", "${SERVERS}", "unexpanded variable"},
			{"NATS_URL", "http://127.0.0.1:1", "nats://"},
			{"NATS_URL", "nats:/127.0.0.1:1", "host"},
			{"NATS_URL", "nats://127.0.0.1:1;nats://127.0.0.1:2", "commas"},
			{"NATS_CREDS", `"/etc/muster/user.creds"`, "quotes"},
			{"NATS_CREDS", dir + "/none.creds", dir + "/none.creds: no such file"},
			{"NATS_CREDS", clitest.Write(t, filepath.Join(dir, "empty.creds"), ""), "credentials"},
			{"NATS_CA", `"ca.crt"`, "quotes"},
			{"NATS_CONTEXT", `"prod"`, "quotes"},
			{"NATS_CONTEXT", "prod", "nats context ls"},
			{"MUSTER_INBOX_PREFIX", `"_INBOX.mine"`, "quotes"},
			{"MUSTER_INBOX_PREFIX", `_INBOX.>`, "subject"},
			{"NATS_PASSWORD", `"secret"`, "quotes"},
		} {
			t.Setenv("NATS_URL", "nats://127.0.0.1:1")
			r := runWithEnv(t, map[string]string{c.variable: c.value}, "call", "declare.list")
			if r.Code != cli.Usage || !strings.HasPrefix(r.Err, "muster: "+c.variable+" ") || !strings.Contains(r.Err, c.wantErr) {
				t.Errorf("%s=%s: exit %d and %q", c.variable, c.value, r.Code, r.Err)
			}
		}
		for _, member := range []string{"jetstream_domain", "jetstream_api_prefix", "jetstream_event_prefix", "windows_cert_store"} {
			file := clitest.Write(t, filepath.Join(dir, "prod.json"), `{"url":"nats://127.0.0.1:1","`+member+`":"hub"}`)
			if r := muster.Run("serve", "--context", file); r.Code != cli.Usage || !strings.Contains(r.Err, "field "+member+" of the NATS context prod") {
				t.Errorf("%s: %+v", member, r)
			}
			// A command that only sends requests ignores JetStream settings, and fails later, on
			// connecting.
			if r := muster.Run("call", "declare.list", "--context", file); member != "windows_cert_store" && r.Code != cli.Unavailable {
				t.Errorf("call with %s: %+v", member, r)
			}
		}
	})
}

// An empty flag counts as unset, because scripts pass on variables that may be unset. The output
// mentions the empty flag in case it was a mistake.
func TestSettings_EmptyFlagsCountAsUnset(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		t.Setenv("NATS_URL", "tcp://"+strings.TrimPrefix(natstest.Start(t).URL(), "nats://"))
		for args, code := range map[string]int{
			"call declare.list --nats=": cli.Unavailable, "call declare.list --creds= --context= --tlsca=": cli.Unavailable, // no responders there
			"call declare.list --id=": cli.Usage, "hive --on-change= --name=": cli.Usage,
		} {
			r := muster.Run(strings.Fields(args)...)
			if r.Code != code || !strings.Contains(r.Err, " is empty") || code == cli.Unavailable && !strings.Contains(r.Err, "no responders") {
				t.Errorf("muster %s: %+v", args, r)
			}
		}
	})
}
