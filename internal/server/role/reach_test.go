package role

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/wire"
)

var update = flag.Bool("update", false, "rewrite testdata/reach.txt")

// exampleRoles returns a role of each kind, and of each form that changes its permissions.
func exampleRoles(t *testing.T) (all []Role) {
	names := []string{"admin", "operator", "reader", "trigger", "dead", "hive:HIVE", "sled:PART:SERIAL", "sled:PART:SERIAL:HIVE",
		"backend:SERVICE", "backend:SERVICE:NAME", "listener:NAME", "caller:mine", "caller:mine:NAME", "publisher:NAME",
		"function:" + AllFunctions}
	for _, name := range append(builtin.Names(), "mine", "mine") {
		names = append(names, "function:"+name)
	}
	for _, name := range names {
		r, err := Parse(name)
		if err != nil {
			t.Fatal(err)
		}
		if r.Kind == Publisher {
			r.Grants.Sources = []string{"git.push.*"}
		}
		all = append(all, r)
	}
	all[len(all)-1].Grants = custom.Grants{Sends: []string{"declare.set", "other.add"}, Events: []string{"hive", "other"}, Sources: []string{"git.push.*"}}
	return all
}

// widest returns the subjects that no other one covers, sorted.
func widest(subjects []string) []string {
	subjects = union(subjects, nil)
	return slices.DeleteFunc(slices.Clone(subjects), func(s string) bool {
		return slices.ContainsFunc(subjects, func(other string) bool { return other != s && wire.Within(s, other) })
	})
}

// writeSubjects writes one line for each group of subjects that begin alike, wrapped near 140 columns.
func writeSubjects(b *strings.Builder, verb string, subjects []string) {
	last, width := "", 0
	for _, s := range widest(subjects) {
		tokens, shared := strings.SplitAfter(s, "."), 2
		switch tokens[0] {
		case "$JS.":
			shared = 4
		case "$KV.", "$SRV.", "_SRV.":
			shared = 1
		}
		prefix := strings.Join(tokens[:min(shared, len(tokens)-1)], "")
		if prefix != last || width == 0 || width > 120 {
			last, width = prefix, len(prefix)
			fmt.Fprintf(b, "\n  %-4s %s", verb, prefix)
		}
		rest := strings.ReplaceAll(s[len(prefix):], " ", "@")
		width += 1 + len(rest)
		b.WriteString(" " + rest)
	}
}

// imported returns the part of the allowed subjects that an account's service imports let through.
func imported(allowed []string, imports []Import) (all []string) {
	for _, i := range imports {
		local := i.Subject
		if i.Local != "" {
			local = i.Local
		}
		for _, s := range allowed {
			switch {
			case i.Stream:
			case wire.Within(local, s):
				all = append(all, local)
			case server.SubjectsCollide(local, s):
				all = append(all, intersect(local, s))
			}
		}
	}
	return all
}

// intersect returns the subjects that match both of two colliding patterns.
func intersect(a, b string) string {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := range x {
		switch {
		case x[i] == ">":
			return strings.Join(append(x[:i], y[i:]...), ".")
		case y[i] == ">":
			return strings.Join(x, ".")
		case x[i] == "*":
			x[i] = y[i]
		}
	}
	return strings.Join(x, ".")
}

const reachHeader = `# What each role can reach. Review every addition, then run: go test ./internal/server/role -update
# A line has a prefix and its endings; @ names a queue group.
#   pub   may publish, and the subject leads to another account, or the role is in the functions' account
#   near  may also publish, but beyond the pub lines this reaches only users of its own account
#   deny  exceptions to pub and near
#   sub   may subscribe`

// Any difference fails, so that a permission that was removed cannot return unnoticed.
func TestReach(t *testing.T) {
	roles := exampleRoles(t)
	for _, kind := range Kinds {
		if !slices.ContainsFunc(roles, func(r Role) bool { return r.Kind == kind }) {
			t.Errorf("role %s has no entry; add it to exampleRoles", kind)
		}
	}
	imports := map[string][]Import{
		AccountOutside: Accounts{Custom: true, Functions: []string{"mine"}}.OutsideImports(), AccountCustom: CustomImports(),
	}
	var b strings.Builder
	b.WriteString(reachHeader)
	for _, r := range roles {
		p := r.Permissions()
		fmt.Fprintf(&b, "\n\n%s in %s", strings.TrimSpace(r.String()+" "+r.Grants.Flags()), r.Account())
		if p.Answers {
			b.WriteString(", may reply to any subject")
		}
		far := p.Publish
		if r.Account() != AccountInside {
			far = slices.DeleteFunc(imported(p.Publish, imports[r.Account()]), func(s string) bool {
				return slices.ContainsFunc(p.Deny, func(denied string) bool { return wire.Within(s, denied) })
			})
		}
		writeSubjects(&b, "pub", far)
		writeSubjects(&b, "near", slices.DeleteFunc(widest(p.Publish), func(s string) bool { return slices.Contains(far, s) }))
		writeSubjects(&b, "deny", p.Deny)
		writeSubjects(&b, "sub", p.Subscribe)
	}
	const file = "testdata/reach.txt"
	got := b.String() + "\n"
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("the roles' reach differs from %s; if that is intended, run this test with -update (-old +new):\n%s", file, diff)
	}
}
