package connection_test

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/edge"
	"muster/cmd/muster/perms"
	"muster/cmd/muster/serve"
	"muster/cmd/muster/watch"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
)

// authRecorder is a server authenticator that accepts every client, and records the credentials
// that `muster call` last presented.
type authRecorder struct{ last atomic.Pointer[presentedAuth] }

type presentedAuth struct {
	user  string
	sig   []byte // signature of nonce by the user's key
	nonce []byte
	token string // token or password
	jwt   string
}

func (d *authRecorder) Check(c server.ClientAuthentication) bool {
	if o := c.GetOpts(); o.Name == "muster call" {
		sig, err := base64.RawURLEncoding.DecodeString(o.Sig)
		d.last.Store(&presentedAuth{o.Username, sig, c.GetNonce(), o.Token + o.Password, o.JWT})
		return err == nil
	}
	return true
}

// startNamedServer starts a server that replies to muster.who.are.you with name.
func startNamedServer(t *testing.T, name string) (url string, d *authRecorder) {
	t.Helper()
	d = &authRecorder{}
	node := natstest.Start(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) {
		o.CustomClientAuthentication, o.AlwaysEnableNonce = d, true
	}))
	nc := natstest.Connect(t, node.URL())
	if _, err := nc.Subscribe("muster.who.are.you", func(m *nats.Msg) {
		if err := m.Respond([]byte(name)); err != nil {
			t.Error(err)
		}
	}); err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	return node.URL(), d
}

// writeCredentials creates a user, and writes its credentials file and its seed file to dir.
func writeCredentials(t *testing.T, dir, name string) (creds, seed string, pair nkeys.KeyPair) {
	t.Helper()
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.Seed()
	if err != nil {
		t.Fatal(err)
	}
	creds = clitest.Write(t, filepath.Join(dir, name+".creds"), "-----BEGIN NATS USER JWT-----\n"+name+
		"\n------END NATS USER JWT------\n\n-----BEGIN USER NKEY SEED-----\n"+string(key)+"\n------END USER NKEY SEED------\n")
	return creds, clitest.Write(t, filepath.Join(dir, name+".nk"), string(key)+"\n"), pair
}

// runWithEnv runs one command with additional environment variables.
func runWithEnv(t *testing.T, env map[string]string, args ...string) clitest.Result {
	t.Helper()
	for name, value := range env {
		defer t.Setenv(name, os.Getenv(name))
		t.Setenv(name, value)
	}
	return muster.Run(args...)
}

func TestConnection_FlagsThenEnvironmentThenSelectedContext(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, doorA := startNamedServer(t, "A")
		b, doorB := startNamedServer(t, "B")
		away := natstest.Reserve(t).URL()
		home := t.TempDir()
		t.Setenv("XDG_CONFIG_HOME", home)
		creds, _, given := writeCredentials(t, home, "given")
		contextCreds, seed, ofContext := writeCredentials(t, home, "of-context")
		context := func(name string, settings map[string]string) string {
			text, err := json.Marshal(settings)
			if err != nil {
				t.Fatal(err)
			}
			return clitest.Write(t, filepath.Join(home, "nats", "context", name+".json"), string(text))
		}
		fileOfA := context("a", map[string]string{"url": a, "user": "anna", "password": "secret"})
		context("b", map[string]string{"url": b, "creds": contextCreds})
		context("key", map[string]string{"url": a, "nkey": seed})
		context("nowhere", map[string]string{"user": "anna", "password": "secret"})

		tests := map[string]struct {
			env      map[string]string
			selected string
			flags    []string
			server   string
			user     string
			creds    nkeys.KeyPair
		}{
			"selected context":                           {selected: "a", server: "A", user: "anna"},
			"NATS_URL goes before the selected context":  {selected: "a", env: map[string]string{"NATS_URL": b}, server: "B"},
			"NATS_CONTEXT goes before the selected one":  {selected: "a", env: map[string]string{"NATS_CONTEXT": "b"}, server: "B", creds: ofContext},
			"NATS_URL with NATS_CONTEXT":                 {env: map[string]string{"NATS_URL": b, "NATS_CONTEXT": "a"}, server: "B", user: "anna"},
			"NATS_URL with NATS_CREDS":                   {env: map[string]string{"NATS_URL": b, "NATS_CREDS": creds}, server: "B", creds: given},
			"NATS_CREDS with the selected context":       {selected: "a", env: map[string]string{"NATS_CREDS": creds}, server: "A", creds: given},
			"--nats goes before NATS_URL":                {env: map[string]string{"NATS_URL": a}, flags: []string{"--nats", b}, server: "B"},
			"--nats goes before the selected context":    {selected: "a", flags: []string{"--nats", b}, server: "B"},
			"--creds goes before NATS_CREDS":             {env: map[string]string{"NATS_URL": b, "NATS_CREDS": contextCreds}, flags: []string{"--creds", creds}, server: "B", creds: given},
			"--context goes before the selected one":     {selected: "b", flags: []string{"--context", "a"}, server: "A", user: "anna"},
			"--context goes before NATS_CONTEXT":         {env: map[string]string{"NATS_CONTEXT": "b"}, flags: []string{"--context", "a"}, server: "A", user: "anna"},
			"--context is not bent by NATS_URL":          {env: map[string]string{"NATS_URL": b}, flags: []string{"--context", "a"}, server: "A", user: "anna"},
			"--context is not bent by NATS_CREDS":        {env: map[string]string{"NATS_CREDS": creds}, flags: []string{"--context", "a"}, server: "A", user: "anna"},
			"--nats goes before --context's servers":     {flags: []string{"--context", "a", "--nats", b}, server: "B", user: "anna"},
			"--creds goes before --context's user":       {flags: []string{"--context", "a", "--creds", creds}, server: "A", creds: given},
			"--context's nkey":                           {flags: []string{"--context", "key"}, server: "A", creds: ofContext},
			"--creds goes before --context's credential": {flags: []string{"--context", "b", "--creds", creds}, server: "B", creds: given},
			"--creds goes before --context's nkey":       {flags: []string{"--context", "key", "--creds", creds}, server: "A", creds: given},
			"--context as a file":                        {flags: []string{"--context", fileOfA}, server: "A", user: "anna"},
			"several servers":                            {flags: []string{"--nats", away + ", " + b}, server: "B"},
			"several servers with a context":             {flags: []string{"--context", "a", "--nats", away + ", " + b}, server: "B", user: "anna"},
			"a context without servers":                  {flags: []string{"--context", "nowhere", "--nats", b}, server: "B", user: "anna"},
		}
		for name, test := range tests {
			clitest.Write(t, filepath.Join(home, "nats", "context.txt"), test.selected)
			r := runWithEnv(t, test.env, append([]string{"call", "who.are.you"}, test.flags...)...)
			if r.Code != cli.OK || r.Out != test.server+"\n" {
				t.Fatalf("%s: got %q, exit %d, want to be at %s; standard error: %s", name, r.Out, r.Code, test.server, r.Err)
			}
			was := map[string]*authRecorder{"A": doorA, "B": doorB}[test.server].last.Load()
			if was.user != test.user {
				t.Errorf("%s: was user %q, want %q", name, was.user, test.user)
			}
			if test.creds == nil && len(was.sig) > 0 || test.creds != nil && test.creds.Verify(was.nonce, was.sig) != nil {
				t.Errorf("%s: wrong credentials, signature %x", name, was.sig)
			}
		}
	})
}

func TestConnection_ContextFileInWorkingDirectory(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url, _ := startNamedServer(t, "A")
		t.Chdir(t.TempDir())
		clitest.Write(t, "operator.json", `{"url":"`+url+`"}`)
		if r := muster.Run("call", "--context", "operator.json", "who.are.you"); r.Out != "A\n" {
			t.Errorf("%+v", r)
		}
	})
}

// No error may print a password that makes the URL unparsable.
func TestConnection_ErrorsHideAPasswordThatBreaksTheURL(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		t.Setenv("XDG_CONFIG_HOME", t.TempDir())
		file := clitest.Write(t, filepath.Join(t.TempDir(), "c.json"), `{"url":"nats://muster:hush/hush@127.0.0.1:4222"}`)
		for _, command := range [][]string{{"serve", "--http", "127.0.0.1:0"}, {"hive", "--name", "h1"}, {"call", "declare.list"}, {"watch", "hive", "h1"}} {
			for _, where := range [][]string{
				{"--nats", "nats://muster:hush/hush@127.0.0.1:4222"},
				{"--nats", "nats://muster:hush%hush@127.0.0.1:4222"},
				{"--nats", "nats://hush/hush@127.0.0.1:4222"},
				{"--nats", "nats://127.0.0.1:4222,muster:hush#hush@127.0.0.1:4222"},
				{"--context", file},
			} {
				r := muster.Run(append(command, where...)...)
				if r.Code != cli.Usage || strings.Contains(r.Out+r.Err, "hush") || !strings.Contains(r.Err, "percent-encoded") {
					t.Errorf("%v %v: exit %d and %q", command, where, r.Code, r.Out+r.Err)
				}
			}
		}
	})
}

// A user created by muster perms gets its own inbox prefix, however its credentials are supplied.
func TestConnection_PrivateInboxes(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "users")
		if r := muster.Run("perms", "--format", "jwt", "--out", dir, "--role", "sled:P:S", "--role", "operator:Alice"); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		creds := func(user string) string { return filepath.Join(dir, user+".creds") }
		other := clitest.Write(t, filepath.Join(t.TempDir(), "other.json"), `{"url":"nats://u:p@127.0.0.1:1","inbox_prefix":"_INBOX.theirs"}`)
		for want, c := range map[string]connection.Flags{
			"_INBOX.sled.P.S":       {NATS: "nats://127.0.0.1:1", Creds: creds("sled.P.S")},
			"_INBOX.operator.Alice": {NATS: "nats://127.0.0.1:1", Creds: creds("operator.Alice")},
			"_INBOX.hive.h1":        {NATS: "nats://hive.h1:secret@127.0.0.1:1"},
			"_INBOX.operator.Bob":   {Context: clitest.Write(t, filepath.Join(t.TempDir(), "c.json"), `{"url":"nats://127.0.0.1:1","user":"operator.Bob","password":"x"}`)},
			"_INBOX.theirs":         {Context: other},
			"_INBOX.mine":           {Context: other, Inbox: "_INBOX.mine"},
			"":                      {NATS: "nats://somebody:secret@127.0.0.1:1"},
		} {
			nc, err := c.Dial(nats.RetryOnFailedConnect(true))
			if err != nil {
				t.Errorf("%+v: %v", c, err)
				continue
			}
			if nc.Opts.InboxPrefix != want {
				t.Errorf("%+v: inboxes %q, want %q", c, nc.Opts.InboxPrefix, want)
			}
			nc.Close()
		}
		nc, err := connection.Flags{Context: other, Creds: creds("sled.P.S")}.Dial(nats.RetryOnFailedConnect(true))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if nc.Opts.InboxPrefix != "_INBOX.sled.P.S" {
			t.Errorf("credentials over a context of another user: inboxes %q", nc.Opts.InboxPrefix)
		}
	})
}

// muster runs a program that has only the commands these tests need.
var muster = clitest.Of[struct {
	Serve serve.Command `cmd:""`
	Call  call.Command  `cmd:""`
	Watch watch.Command `cmd:""`
	Hive  edge.Hive     `cmd:""`
	Perms perms.Command `cmd:""`
}](kong.Vars(builtin.Vars()))

func TestMain(m *testing.M) { clitest.Main(m, nil) }
