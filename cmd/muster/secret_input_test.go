package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
)

func TestSecretInput_ErrorsQuoteNoValue(t *testing.T) {
	t.Parallel()
	const pem = "-----BEGIN PRIVATE KEY-----\nhush+hush/\n-----END PRIVATE KEY-----"
	rack := clitest.Write(t, filepath.Join(t.TempDir(), "rack.toml"), "")
	for _, args := range [][]string{
		{"secret", "set", "db", "hush"},
		{"secret", "set", "db", "--hush"},
		{"secret", "set", "db", "--", "-hush"},
		{"secret", "set", "db", "a, did you mean \"-\" hush"},
		{"secret", "set", "db", pem},
		{"secret", "set", "db", "-f", "hush"},
		{"secret", "set", "db", "-f", "-hush"},
		{"secret", "set", "db", "-f", "--hush"},
		{"secret", "set", "db", "-fhush/hush"},
		{"secret", "set", "db", "-ohush"},
		{"secret", "set", "db=hush"},
		{"secret", "db=hush"},
		{"call", "secret.set.db", "two", "hush"},
		{"call", "secret.set.db", "--hush"},
		{"call", "secret.set.db", "-f", "hush"},
		{"call", "secret.set.db=hush"},
		{"join", "start", "r1", "--bgp-key", "peer", "hush"},
		{"join", "start", "r1", "-f", rack, "--bgp-key", "peer=@hush"},
		{"login", "mu1_abc", "hush"},
		{"hive", "--token", "mu1_abc", "hush"},
		{"hive", "--token-file", "Mu1_hush"},
		{"declare", "view", "\ufeffmu1_hush"},
		{"status", pem},
	} {
		if r := muster.Run(args...); r.Code != cli.Usage && r.Code != cli.Refused || strings.Contains(r.Out+r.Err, "hush") {
			t.Errorf("%q: %+v", args, r)
		}
	}
	if r := muster.Run("secret", "set", "db", "--timeot", "1s"); !strings.Contains(r.Err, `"--timeout"`) || !strings.Contains(r.Err, "standard input") {
		t.Errorf("no suggestion or no advice: %+v", r)
	}
}

func TestSecretInput_IsSentUnchangedUnlessBlank(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t, natstest.WithoutJetStream()).URL()
		nc, sent := natstest.Connect(t, url), make(chan string, 100)
		_, err := nc.Subscribe("muster.secret.set.db", func(m *nats.Msg) { sent <- string(m.Data); _ = m.Respond([]byte("{}")) })
		if err != nil || nc.Flush() != nil {
			t.Fatal("subscribe:", err)
		}
		for _, command := range []string{"secret set db", "call secret.set.db -f -"} {
			args := append(strings.Fields(command), "--nats", url)
			for _, blank := range []string{"", "\n", " \r\n", "\ufeff\r\n", "\xff\xfe\r\x00\n\x00"} {
				if r := muster.RunIn(blank, args...); r.Code != cli.Refused || !strings.Contains(r.Err, "is empty") || len(sent) > 0 {
					t.Fatalf("%s, %q: %+v", command, blank, r)
				}
			}
			for value, warns := range map[string]bool{" a\r\n": false, "\xff\xfe\x00": false, "\ufeffa": true, "\xff\xfea\x00": true} {
				if r := muster.RunIn(value, args...); r.Code != cli.OK || <-sent != value || strings.Contains(r.Err, "UTF-16") != warns {
					t.Errorf("%s, %q: %+v", command, value, r)
				}
			}
		}
		if r := muster.Run("call", "secret.set.db", "\n", "--nats", url); r.Code != cli.OK || <-sent != "\n" {
			t.Errorf("a blank body: %+v", r)
		}
	})
}
