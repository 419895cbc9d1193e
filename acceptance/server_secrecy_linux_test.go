package acceptance

import (
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/release"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// backupText decompresses a backup.
func backupText(t *testing.T, backup string) string {
	t.Helper()
	r, err := gzip.NewReader(strings.NewReader(backup))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// editBackup replaces text in a backup.
func editBackup(t *testing.T, backup, old, replacement string) string {
	t.Helper()
	text := backupText(t, backup)
	if !strings.Contains(text, old) {
		t.Fatalf("the backup lacks %s", old)
	}
	var edited strings.Builder
	w := gzip.NewWriter(&edited)
	_, err := io.WriteString(w, strings.ReplaceAll(text, old, replacement))
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return edited.String()
}

// checkNowhere checks that no place holds a value, in clear or at any offset of a base64 text.
func checkNowhere(t *testing.T, value string, places map[string]string) {
	t.Helper()
	forms := []string{value}
	for skip := range 3 {
		rest := value[skip:]
		forms = append(forms, base64.StdEncoding.EncodeToString([]byte(rest[:len(rest)/3*3])))
	}
	for place, text := range places {
		for _, form := range forms {
			if strings.Contains(text, form) {
				t.Errorf("%s holds %s as %s", place, value, form)
			}
		}
	}
}

func TestServer_SealsSecretsAndAuthenticatesBackups(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const marked, triggered = "marked-value-0123", "triggered-value-4567"
	c := startServerCluster(t, 1)
	reader := c.login("reader:rita")
	c.asAdmin("secret", "set", "db", "-f", c.writeFile("value", marked))
	c.asAdmin("declare", "create", "h1", "web", "--state", "up", "--config",
		`{"command":["sh","-c","echo with $DB.; echo $DB >got; exec sleep 600"],"env":{"DB":{"secret":"db"}},"files":{"key":{"secret":"db"}}}`)
	hive, admin := c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1")), c.connect(c.admin(0))
	natstest.Eventually(t, startLimit, "the agent has the value", func() bool {
		return slices.Equal(readLines(t, c.path("h1/agents/web/got")), []string{marked})
	})
	waitHive(t, admin, "h1", isInSync)
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	b := &triggerClient{t, admin, js}
	b.event("secret.set.db", "1", `"`+triggered+`"`)
	b.waitDrained()
	places := map[string]string{"agent's log": c.asAdmin("logs", "h1", "web"), "dead show": c.asAdmin("dead", "show", "1")}
	for _, stream := range []string{wire.StreamEvents, wire.StreamDead} {
		for _, m := range b.all(stream) {
			places[stream] += fmt.Sprintln(m.Header, string(m.Data))
		}
	}
	for place, want := range map[string]string{"agent's log": "with [secret].", wire.StreamEvents: `"secret":"db"`, wire.StreamDead: "InvalidRequest"} {
		if !strings.Contains(places[place], want) {
			t.Errorf("%s lacks %s:\n%s", place, want, places[place])
		}
	}
	c.refused(3, "", "declare", "create", "h1", "db", "--state", "up", "--context", reader)
	var audit string
	natstest.Eventually(t, startLimit, "the audit has an op, an event and a refusal", func() bool {
		audit = c.asAdmin("user", "audit", "-o", "json")
		return strings.Contains(audit, `"user":"admin.node1","action":"secret.set","target":"db"`) &&
			strings.Contains(audit, `"user":"admin.node1","action":"hive.declared","target":"h1"`) &&
			strings.Contains(audit, `"user":"reader.rita","action":"nats.publish","target":"muster.declare.create.h1.db"`)
	})
	if own := c.asAdmin("user", "audit", "reader:rita"); !strings.Contains(own, "user.enrol") || strings.Contains(own, "admin.node1") {
		t.Errorf("the audit of one user:\n%s", own)
	}
	c.refused(3, "admin", "user", "audit", "--context", reader)
	c.asAdmin("backup", c.path("backup"))
	c.stop(0, syscall.SIGTERM)
	hive.signal(syscall.SIGTERM)
	hive.waitExit(startLimit)
	backup := filesUnder(t, c.dir)[c.path("backup")]
	maps.Copy(places, filesUnder(t, c.store(0)))
	places["backup"], places["audit"] = backupText(t, backup), audit
	places["node's log"], places["hive's log"] = c.nodes[0].out.String()+c.nodes[0].err.String(), hive.out.String()+hive.err.String()
	checkNowhere(t, marked, places)
	checkNowhere(t, triggered, places)

	secret, edited := c.store(0)+"/secret", editBackup(t, backup, `"reader:rita"`, `"admin:rita"`)
	restore := func(args ...string) (*serverCluster, string) {
		r := newServerCluster(t, 1, nodePorts(t))
		r.start(0, append([]string{"--restore"}, args...)...).waitReady()
		return r, r.nodes[0].out.String()
	}
	c.refused(2, "was changed after it was written", newServerCluster(t, 1, nodePorts(t)).nodeArgs(0, "--restore", c.writeFile("edited", edited), "--secret-file", secret)...)
	withoutMAC := c.writeFile("without-mac", editBackup(t, edited, `"mac":`, `"no_mac":`))
	c.refused(2, "was changed after it was written", newServerCluster(t, 1, nodePorts(t)).nodeArgs(0, "--restore", withoutMAC, "--secret-file", secret)...)
	stripped := c.writeFile("stripped", asReleased(t, edited))
	if _, notice := restore(stripped, "--secret-file", secret); !strings.Contains(notice, "not authenticated") || !strings.Contains(notice, "admin:rita") {
		t.Errorf("the restore of a backup without a MAC says:\n%s", notice)
	}

	kept, notice := restore(c.path("backup"), "--drop-users", "--old-secret-file", secret)
	if set := kept.asAdmin("secret", "set", "db", "-f", c.path("value")); strings.Contains(notice, "WARNING") || !strings.Contains(set, `"changed":false`) {
		t.Errorf("with the old secret, the value is not kept: %s\n%s", set, notice)
	}
	checkNowhere(t, marked, filesUnder(t, kept.store(0)))
	if audit := kept.asAdmin("user", "audit"); !strings.Contains(audit, "reader.rita") || !strings.Contains(audit, "backup.restore") {
		t.Errorf("the audit after a restore:\n%s", audit)
	}
	lost, notice := restore(c.path("backup"), "--drop-users")
	if list := lost.asAdmin("secret", "list"); !strings.Contains(notice, "muster secret set: db\n") || !strings.Contains(list, "SecretNotFound") {
		t.Errorf("without the old secret, the value is not named as lost: %s\n%s", list, notice)
	}
	if set := lost.asAdmin("secret", "set", "db", "-f", c.path("value")); !strings.Contains(set, `"changed":true`) {
		t.Errorf("setting a lost value again: %s", set)
	}
}

// asReleased makes a backup look like one of version 3, which has no MAC.
func asReleased(t *testing.T, backup string) string {
	backup = editBackup(t, backup, fmt.Sprintf(`"version":%d`, release.Current), `"version":1`) // a new cluster's format is its level
	return editBackup(t, backup, `"mac":`, `"no_mac":`)
}
