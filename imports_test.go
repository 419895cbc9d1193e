package muster

import (
	"cmp"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"strings"
	"testing"
)

// importRule restricts the imports of some files. Every rule that matches a file applies.
//
// Each string but why is a list of patterns. In a pattern, "*" is part of one path element, a final
// "/..." includes subdirectories, and a leading "!" excludes. Muster's packages are written without
// the module's name. In only, "SELF" is what the "(…)" of the file's pattern has matched.
type importRule struct {
	in           string // directories or files
	tests        bool   // whether the rule applies to test files too
	only         string // if set, the only packages of Muster that may be imported
	never        string // packages of Muster that must not be imported
	neverOutside string // other packages that must not be imported
	why          string
}

const (
	base       = "wire internal/... runtime/... "
	natsClient = "github.com/nats-io/nats*/... "
	pure       = `functions/*/machine functions/app/internal/machine functions/*/record.go functions/*/quorum
		functions/join/rackconfig functions/declare/change.go functions/declare/undo_plan.go internal/fleet/... internal/deployment internal/fn/budget/fair
		internal/server/users/directory.go internal/server/users/rules.go edge/hive/internal/plan
		edge/sled/state.go edge/sled/validate.go edge/sled/epochs.go edge/sled/lifecycle.go
		edge/sled/distribution.go edge/sled/trial.go
		internal/lanes !internal/lanes/runner.go !internal/lanes/neighbours.go internal/fn/pending internal/reserve/admission.go`
	sharedByCommands = `cmd/muster/cli cmd/muster/connection cmd/muster/screen cmd/muster/glance cmd/muster/board/...
		cmd/muster/call/*/... cmd/muster/internal/cmdline cmd/muster/internal/progress cmd/muster/internal/prompt
		cmd/muster/internal/ship cmd/muster/internal/caller cmd/muster/internal/cmdio cmd/muster/internal/precheck
		cmd/muster/internal/docfiles cmd/muster/internal/module cmd/muster/internal/jstest `
	outsideCmd = "... !cmd/... "
)

var importRules = []importRule{
	// Layers, from the bottom.
	{in: "wire", only: "wire", neverOutside: "*.*/...", why: "any program can talk to Muster without Muster's dependencies"},
	{in: "wire", tests: true, only: "wire runtime/natstest", why: "wire is the lowest layer"},
	{in: "internal/... !internal/server/... !internal/fn/... !internal/testing/banktest !internal/testing/guesttest", only: "wire internal/... !internal/fn/...", why: "every layer imports internal"},
	{in: "internal/testing/banktest internal/testing/guesttest", only: "wire internal/... fn/... client", why: "they are custom functions"},
	{in: "runtime/...", tests: true, only: base, why: "runtime serves every function, so it depends on none"},
	{in: "runtime/internal/reader", only: "wire runtime/link runtime/server", why: "client links the reader"},
	{in: "client", only: "wire internal/custom internal/dial internal/resend runtime/ask runtime/lease runtime/link runtime/watch", why: "users do not link nats-server, metrics or the functions"},
	{in: "fn/... internal/fn/...", only: base + "fn/...", why: "users do not link the built-in functions"},
	{in: "(functions/*)/... !functions/resolve/...", tests: true, only: base + "SELF/... functions/internal/...", why: "functions meet only on the bus, so each can be run and tested alone"},
	{in: "functions/resolve/...", tests: true, only: base + "functions/resolve/... client", why: "functions meet only on the bus; resolve.Watch forwards to client.Watch"},
	{in: "(edge/*)/...", tests: true, only: base + "SELF/... edge/hook edge/internal/... functions/join/quorum", why: "edge programs depend only on the protocol, which includes key shares"},
	{in: "internal/server/...", only: outsideCmd, why: "the server has no flags and no terminal output"},
	{in: "... !internal/server/... !cmd/... !acceptance", never: "internal/server/...", why: "the server links nats-server and every function"},
	{in: "examples/...", only: "wire client fn", why: "examples use what users get"},
	{in: "examples/...", tests: true, only: "wire client fn fn/fntest internal/testing/guesttest", why: "so do their tests, which may also cover a version in JavaScript"},
	{in: "bench/...", tests: true, only: "wire client internal/ctxtime internal/parallel", why: "benchmarks reach Muster only as users do"},
	{in: "deploy/...", only: "internal/version", why: "pack builds the binary, and shares only its version"},
	{in: "*.go", only: "internal/source", why: "the root package only embeds sources"},

	// Commands. cmd/muster assembles them.
	{in: "cmd/muster acceptance", only: "...", why: "they assemble the product"},
	{in: "cmd/muster/cli", tests: true, only: "cmd/muster/cli cmd/muster/internal/cmdline internal/exit internal/version", why: "cli is the framework of all commands"},
	{in: "cmd/muster/functions cmd/muster/perms", only: outsideCmd + "cmd/muster/cli", why: "connection imports perms"},
	{in: "cmd/muster/connection", only: outsideCmd + "cmd/muster/cli cmd/muster/perms", why: "every command imports connection"},
	{in: "cmd/muster/call/deprecated.go", only: "cmd/muster/internal/apply", why: "it keeps a released name"},
	{in: "cmd/muster/call/grammar.go", only: outsideCmd + sharedByCommands + "cmd/muster/internal/apprun", why: "it assembles the subcommands of each function"},
	{in: "cmd/muster/*/... !cmd/muster/connection !cmd/muster/call/deprecated.go !cmd/muster/call/grammar.go", only: outsideCmd + sharedByCommands, why: "a command never imports another command"},

	// NATS and randomness are passed in.
	{in: "functions/... !functions/resolve/watch.go", neverOutside: natsClient + "github.com/nats-io/jsm.go/... github.com/synadia-io/... github.com/cloudevents/sdk-go/protocol/...", why: "runtime gives a function its requests, store and clock"},
	{
		in:           "runtime/spec runtime/payload runtime/store/... functions/declare/... functions/join/... functions/rollout/...",
		neverOutside: natsClient,
		never:        "runtime runtime/ask runtime/internal/... runtime/kv runtime/link runtime/queue runtime/server runtime/trigger runtime/watch",
		why:          "a function is a plain value that builds without a NATS client",
	},
	{in: "functions/*/quorum functions/join/rackconfig functions/resolve/machine", tests: true, never: "runtime/...", why: "callers pass in all the data that a pure package needs"},
	{in: pure, neverOutside: "math/rand/... crypto/rand", why: "pure files take randomness as an argument, so that a test can replay any decision"},

	// Tests.
	{in: "... !runtime/natstest !internal/testing/... !cmd/muster/cli/clitest", never: "runtime/natstest internal/testing/... cmd/muster/cli/clitest", why: "test support stays out of the binary"},
	{in: "...", tests: true, neverOutside: "github.com/stretchr/testify/... github.com/pkg/errors", why: "the packages testing, errors and go-cmp are enough"},
}

// compile converts a pattern to a regular expression.
func compile(pattern string) *regexp.Regexp {
	if compiled[pattern] == nil {
		compiled[pattern] = regexp.MustCompile("^" + strings.NewReplacer("/...", "(?:/.*)?", "...", ".*", ".", `\.`, "*", "[^/]*").Replace(pattern) + "$")
	}
	return compiled[pattern]
}

var compiled = map[string]*regexp.Regexp{}

// match reports whether patterns include a directory, or its file if that is not "". The last pattern
// that matches decides. self is what that pattern's group has matched.
func match(patterns, dir, file string) (matched bool, self string) {
	for pattern := range strings.FieldsSeq(patterns) {
		pattern, excludes := strings.CutPrefix(pattern, "!")
		name := dir
		if strings.HasSuffix(pattern, ".go") {
			name = file
		}
		if groups := compile(pattern).FindStringSubmatch(name); groups != nil {
			matched, self = !excludes, groups[len(groups)-1]
		}
	}
	return matched, self
}

// whyForbidden returns why file must not import a package, or "" if it may.
func whyForbidden(file, imported string) string {
	name, isOwn := strings.CutPrefix(imported, "muster/")
	hasLayer := false
	for _, rule := range importRules {
		applies, self := match(rule.in, path.Dir(file), file)
		hasLayer = hasLayer || applies && rule.only != ""
		if !applies || strings.HasSuffix(file, "_test.go") && !rule.tests {
			continue
		}
		allowed, _ := match(cmp.Or(strings.ReplaceAll(rule.only, "SELF", self), "..."), name, "")
		denied, _ := match(rule.never, name, "")
		deniedOutside, _ := match(rule.neverOutside, imported, "")
		if isOwn && (!allowed || denied) || deniedOutside {
			return rule.why
		}
	}
	if isOwn && !hasLayer {
		return "its directory has no layer in importRules"
	}
	return ""
}

func TestImports(t *testing.T) {
	unusedPatterns := map[string]bool{}
	for _, rule := range importRules {
		for pattern := range strings.FieldsSeq(rule.in) {
			unusedPatterns[strings.TrimPrefix(pattern, "!")] = true
		}
	}
	for _, file := range goFiles(t) {
		maps.DeleteFunc(unusedPatterns, func(pattern string, _ bool) bool {
			used, _ := match(pattern, path.Dir(file), file)
			return used
		})
		source, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range source.Imports {
			if why := whyForbidden(file, strings.Trim(spec.Path.Value, `"`)); why != "" {
				t.Errorf("%s must not import %s: %s", file, spec.Path.Value, why)
			}
		}
	}
	for pattern := range unusedPatterns {
		t.Errorf("no file matches %s; update importRules", pattern)
	}
}

func TestImports_RulesRefuse(t *testing.T) {
	for _, c := range [][2]string{
		{"wire/error.go", "github.com/nats-io/nats.go"},
		{"internal/flow/flow.go", "muster/runtime"},
		{"runtime/bus_test.go", "muster/functions/declare"},
		{"runtime/bus.go", "muster/runtime/natstest"},
		{"runtime/spec/op.go", "muster/runtime/link"},
		{"functions/app/app.go", "muster/functions/rollout/machine"},
		{"functions/app/app.go", "muster/internal/server/users"},
		{"functions/new/new.go", "github.com/nats-io/nats.go/jetstream"},
		{"functions/declare/change.go", "math/rand/v2"},
		{"edge/sled/sled.go", "muster/edge/hive"},
		{"client/call.go", "muster/runtime"},
		{"internal/server/node/node.go", "muster/cmd/muster/cli"},
		{"cmd/muster/watch/watch.go", "muster/cmd/muster/call"},
		{"acceptance/harness_main_test.go", "github.com/stretchr/testify/require"},
		{"pkg/util.go", "muster/wire"},
	} {
		if whyForbidden(c[0], c[1]) == "" {
			t.Errorf("%s may import %s", c[0], c[1])
		}
	}
}
