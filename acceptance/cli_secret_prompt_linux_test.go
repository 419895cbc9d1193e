package acceptance

import (
	"strings"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestSecretPrompt_ReadsAllOfAPaste(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := startServerAndReplica(t)
	nc := natstest.Connect(t, url)
	pem := "-----BEGIN PRIVATE KEY-----\n" + strings.Repeat("hush"+strings.Repeat("A", 60)+"\n", 100) + "-----END PRIVATE KEY-----\n"
	pasted, long := strings.ReplaceAll(pem, "\n", "\r"), strings.Repeat("hush5", 1000)
	for name, c := range map[string]struct {
		keys  []string // with a pause between them that outlasts the prompt's
		value string
		exit  string
	}{
		"typed":     {[]string{"hush\r"}, "hush", "0"},
		"long":      {[]string{long + "\r"}, long, "0"},
		"pem":       {[]string{pasted, "\x04"}, pem, "0"},
		"slow-pem":  {[]string{pasted[:28], pasted[28:], "\x04"}, pem, "0"},
		"bracketed": {[]string{"\x1b[200~hush\r", pasted + "\x1b[201~\r"}, "hush\n" + pem, "0"},
		"lines":     {[]string{"hush\rhush\r", "hush\x04"}, "hush\nhush\nhush", "0"},
		"blank":     {[]string{"\r"}, "", "3"},
		"too-long":  {[]string{strings.Repeat(pasted, 11) + "\x04"}, "", "3"},
		"ctrl-c":    {[]string{"hush\x03" + pasted}, "", "130"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sent, err := nc.SubscribeSync(wire.Subject(wire.Secret, "set", name))
			if err != nil || nc.Flush() != nil {
				t.Fatal("subscribe:", err)
			}
			s := startTerminalSession(t, url, 100, `before=$(stty -g); muster secret set `+name+`; code=$?
				[ "$(stty -g)" = "$before" ] && stty -icanon min 0 time 1 && echo "exit $code, restored, $(wc -c) bytes left"`)
			s.waitOutput("Value (not shown): ")
			for i, keys := range c.keys {
				if i > 0 {
					<-time.After(time.Second)
				}
				s.sendKeys(keys)
			}
			shown := s.wait()
			if !strings.Contains(shown, "exit "+c.exit+", restored, 0 bytes left") || strings.Contains(shown, "hush") || !strings.Contains(shown, "\x1b[?2004l") {
				t.Errorf("want exit %s, a restored terminal, no echo and no input left", c.exit)
			}
			if err := nc.Flush(); err != nil {
				t.Fatal(err)
			}
			var value string
			if m, err := sent.NextMsg(time.Millisecond); err == nil {
				value = string(m.Data)
			}
			if value != c.value {
				t.Errorf("sent %d bytes, %.40q; want %d", len(value), value, len(c.value))
			}
		})
	}
}
