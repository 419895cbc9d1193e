package acceptance

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"muster/runtime/natstest"
)

func (c *serverCluster) readBackup() string {
	c.t.Helper()
	data, err := os.ReadFile(c.path("backup"))
	if err != nil {
		c.t.Fatal(err)
	}
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return string(data)
}

func (c *serverCluster) writeBackup(name, text string) string {
	c.t.Helper()
	var file bytes.Buffer
	w := gzip.NewWriter(&file)
	if _, err := io.WriteString(w, text); err != nil || w.Close() != nil {
		c.t.Fatal(err)
	}
	return c.writeFile(name, file.String())
}

func TestServer_SealsSecretsAndAuthenticatesBackups(t *testing.T) {
	t.Parallel()
	const marked = "marked-value-0123"
	c := startServerCluster(t, 1)
	reader := c.login("reader:rita")
	c.asAdmin("secret", "set", "db", "-f", c.writeFile("value", marked))
	c.asAdmin("declare", "create", "h1", "web", "--state", "up")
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
	backup, places := c.readBackup(), filesUnder(t, c.store(0))
	places["backup"], places["audit"], places["log"] = backup, audit, c.nodes[0].err.String()
	for place, text := range places {
		if strings.Contains(text, marked) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(marked))) {
			t.Errorf("%s holds the value", place)
		}
	}

	secret, edited := c.store(0)+"/secret", strings.Replace(backup, `"reader:rita"`, `"admin:rita"`, 1)
	restore := func(args ...string) (*serverCluster, string) {
		r := newServerCluster(t, 1, nodePorts(t))
		r.start(0, append([]string{"--restore"}, args...)...).waitReady()
		return r, r.nodes[0].out.String()
	}
	c.refused(2, "was changed after it was written", newServerCluster(t, 1, nodePorts(t)).nodeArgs(0, "--restore", c.writeBackup("edited", edited), "--secret-file", secret)...)
	stripped := c.writeBackup("stripped", regexp.MustCompile(`,"mac":"[^"]*"`).ReplaceAllString(edited, ""))
	if _, notice := restore(stripped, "--secret-file", secret); !strings.Contains(notice, "not authenticated") || !strings.Contains(notice, "admin:rita") {
		t.Errorf("the restore of a backup without a MAC says:\n%s", notice)
	}

	kept, notice := restore(c.path("backup"), "--drop-users", "--old-secret-file", secret)
	if set := kept.asAdmin("secret", "set", "db", "-f", c.path("value")); strings.Contains(notice, "WARNING") || !strings.Contains(set, `"changed":false`) {
		t.Errorf("with the old secret, the value is not kept: %s\n%s", set, notice)
	}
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
