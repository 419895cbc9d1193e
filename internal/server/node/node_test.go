package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"muster/internal/server/users"
)

func TestParseMembers(t *testing.T) {
	for flags, want := range map[string]string{
		"N1.Example.org.":            "n1.example.org:4222",
		"3f2a9c1b0d4e":               "3f2a9c1b0d4e:4222",
		"::1":                        "[::1]:4222",
		"n2 n3,n1:4223,n2:4222":      "n1:4223,n2:4222,n3:4222",
		"[::1]:1 [::1]:1,[::1]:2,n3": "[::1]:1,[::1]:2,n3:4222",
		"0.0.0.0":                    "not a host name",
		"10.0.0.256":                 "not a host name",
		"tls://n1":                   "port",
		"n1:0":                       "port",
		"n1:64000":                   "port",
		"n1 n1,n2":                   "three different",
		"n1 n1,n2,n2:4222":           "three different",
		"n1 n1,n2,n3,n3":             "three different",
		"n4 n1,n2,n3":                "not among",
	} {
		host, peers, _ := strings.Cut(flags, " ")
		m, err := ParseMembers(host, strings.FieldsFunc(peers, func(r rune) bool { return r == ',' }))
		if err == nil && strings.Join(m.addresses(), ",") != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, %v, want %s", flags, m, err, want)
		}
	}
}

func TestChooseFounder(t *testing.T) {
	m, err := ParseMembers("n1", []string{"n1", "n2", "n3"})
	if err != nil {
		t.Fatal(err)
	}
	nodes := m.addresses()
	empty, a, b := &hello{Nodes: nodes}, &hello{Nodes: nodes, Backup: "a"}, &hello{Nodes: nodes, Backup: "b"}
	for i, c := range []struct {
		hellos  []*hello
		founder int
		problem string
	}{
		{[]*hello{empty, empty, empty}, 0, ""},
		{[]*hello{empty, a, a}, 1, ""},
		{[]*hello{a, {Nodes: nodes, Backup: "a", Restoring: true}, empty}, 1, ""},
		{[]*hello{empty, empty, nil}, 0, "no contact with n3"}, // it may have the backup, or data
		{[]*hello{a, empty, b}, 0, "different files"},
		{[]*hello{a, empty, {Nodes: nodes, Initialized: true}}, 0, "n3 has data"},
		{[]*hello{empty, {Nodes: []string{"x"}}, empty}, 0, "has --peers x"},
	} {
		founder, err := chooseFounder(m, c.hellos)
		if founder != c.founder || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("case %d: %d, %v", i, founder, err)
		}
	}
}

// After any damage to the copy by a crash, the node gets a prefix of the log, and can append to it.
func TestLogCopy_Damage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "copy")
	open := func() (c *logCopy, got string) {
		c, entries, err := openLogCopy(path, func(c users.Change) { got += c.Restoring })
		if err != nil || entries != uint64(len(got)) {
			t.Fatalf("%d entries for %q: %v", entries, got, err)
		}
		return c, got
	}
	entry := func(s string) []byte { return []byte(`{"restoring":"` + s + `"}`) }
	whole := appendLine(appendLine(nil, entry("a")), entry("b"))
	for i := range whole {
		flipped := []byte(string(whole))
		flipped[i] ^= 1
		for _, damaged := range [][]byte{whole[:i], flipped} {
			if err := os.WriteFile(path, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			c, first := open()
			c.add(entry("c"))
			if err := c.save(); err != nil {
				t.Fatal(err)
			}
			c.file.Close()
			c, second := open()
			c.file.Close()
			if first != "a"[:i*2/len(whole)] || second != first+"c" {
				t.Fatalf("damage at byte %d: read %q, then %q", i, first, second)
			}
		}
	}
}

func TestRecentMessages(t *testing.T) {
	var r recentMessages
	now := time.Now()
	isNew := func(message string, after time.Duration) bool {
		return r.isNew(counter.ReplaceAllString(message, ""), now.Add(after))
	}
	if !isNew("route (attempt 1): n2", 0) || isNew("route (attempt 2): n2", time.Second) || !isNew("route (attempt 2): n3", time.Second) ||
		!isNew("route (attempt 30): n2", repeatWindow) {
		t.Error("repeats are logged, or other messages are not")
	}
}
