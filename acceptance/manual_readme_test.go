package acceptance

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/edge/sled"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// docCommand is a shell command from the documentation, with the output that the page shows for it.
type docCommand struct {
	command string
	output  string
}

// readDocCommands parses the console blocks of a Markdown file. A line that starts with "$ " is a
// command, and the lines after it are its output.
func readDocCommands(t *testing.T, file string) (all []docCommand) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	console := false
	for lines := bufio.NewScanner(f); lines.Scan(); {
		line := lines.Text()
		switch {
		case line == "```console":
			console = true
		case strings.HasPrefix(line, "```"):
			console = false
		case console && strings.HasPrefix(line, "$ "):
			all = append(all, docCommand{command: line[2:]})
		case console:
			all[len(all)-1].output += line + "\n"
		}
	}
	return all
}

// outputMasks replace the parts of a command's output that differ from run to run.
var outputMasks = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`"(request_id|reported_at|lease|expires_at|observed_at|since)":"[^"]+"`), `"$1":"…"`},
	{regexp.MustCompile(`"observed_at":null`), `"observed_at":"…"`}, // null on systems that cannot run agents
	{regexp.MustCompile(`"age_ms":\d+`), `"age_ms":…`},
	{regexp.MustCompile(`[0-9a-f-]{36}`), `…`},
	{regexp.MustCompile(`process \d+`), `process …`},
	{regexp.MustCompile(`just now|\d+ (s|min)\b( ago)?`), `…`},
	{regexp.MustCompile(`  +`), `  `}, // column widths depend on the ages shown
	// The revision increases again when the service is resolved.
	{regexp.MustCompile(`(leases\nrevision  |leases","revision":)\d+`), `$1…`},
}

// tableCommand matches the commands that print a table on a terminal, which is the format that the
// pages show.
var tableCommand = regexp.MustCompile(`^go run ./cmd/muster (apply|` + strings.Join(builtin.Names(), "|") + `) `)

// normalizeOutput applies outputMasks and trims surrounding white space.
func normalizeOutput(s string) string {
	for _, v := range outputMasks {
		s = v.pattern.ReplaceAllString(s, v.replacement)
	}
	return strings.TrimSpace(s)
}

// TestReadme runs every command of the README and then of the tour, which continues from it, and
// compares their output with the pages.
func TestReadme(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	up := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", store, "--ingress", "127.0.0.1:0")
	url, _ := up.waitReady()
	nc := natstest.Connect(t, url)
	first, tour := readDocCommands(t, "../README.md"), readDocCommands(t, "../docs/tour.md")
	if len(first) < 1 || len(tour) < 16 {
		t.Fatalf("only %d commands found in README.md, %d in docs/tour.md", len(first), len(tour))
	}
	for _, s := range slices.Concat(first, tour) {
		if (strings.Contains(s.command, ".muster/hives") || strings.Contains(s.output, "OBSERVED")) && goruntime.GOOS != "linux" {
			t.Logf("left out, since only Linux runs agents: %s", s.command)
			continue
		}
		s.command = strings.NewReplacer(".muster/", store+"/", "muster function", "go run ./cmd/muster function", "127.0.0.1:8080", up.ingressURL()).Replace(s.command)
		if strings.Contains(s.command, " function deploy ") {
			s.command += " -o table"
		}
		if tableCommand.MatchString(s.command) && !strings.Contains(s.command, " -o ") {
			s.command += " -o table 2>&1"
		}
		var got string
		run := func() bool {
			if subject, body, ok := parseNATSRequest(s.command); ok {
				reply, err := nc.Request(subject, []byte(body), startLimit)
				if err != nil {
					t.Fatalf("%s: %v", s.command, err)
				}
				got = string(reply.Data)
			} else if words := strings.Fields(s.command); words[0] == "curl" { // the tests need only Go
				got = post(t, words[2], strings.Trim(words[4], "'"))
			} else {
				got = runDocCommand(t, s.command, url)
			}
			return normalizeOutput(got) == normalizeOutput(s.output)
		}
		// These commands show the effect of an earlier command only after a delay.
		if strings.HasPrefix(s.command, "cat ") || strings.Contains(s.command, "declare status") || strings.Contains(s.command, "resolve lookup") {
			deadline := time.Now().Add(startLimit)
			for !run() && time.Now().Before(deadline) {
				<-time.After(50 * time.Millisecond)
			}
		} else {
			run()
		}
		if normalizeOutput(got) != normalizeOutput(s.output) {
			t.Fatalf("$ %s\nprints\n%s\nthe page says\n%s", s.command, normalizeOutput(got), normalizeOutput(s.output))
		}
	}
}

func post(t *testing.T, url, body string) string {
	response, err := http.Post(url, "application/x-www-form-urlencoded", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	reply, _ := io.ReadAll(response.Body) // the caller compares it
	return string(reply)
}

// parseNATSRequest parses `nats req SUBJECT 'BODY'`. The test sends such requests itself, because
// building the nats CLI takes longer than all tests.
func parseNATSRequest(command string) (subject, body string, ok bool) {
	words := strings.SplitN(command, " ", 4)
	if len(words) != 4 || words[0] != "nats" || words[1] != "req" {
		return "", "", false
	}
	return words[2], strings.Trim(words[3], "'"), true
}

// runDocCommand runs a documented command, with the built binary in place of `go run`, and returns
// its stdout. Exit codes up to 6 are muster's own and are accepted, because the pages also show
// failing commands.
func runDocCommand(t *testing.T, command, url string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*startLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", strings.ReplaceAll(command, "go run ./cmd/muster", musterBinary()))
	cmd.Env = append(os.Environ(), "NATS_URL="+url)
	cmd.Dir = ".."
	out, err := cmd.Output()
	if exit, exited := err.(*exec.ExitError); err != nil && (!exited || exit.ExitCode() > 6) { //nolint:errorlint // Output does not wrap the error
		t.Fatalf("%s: %v", command, err)
	}
	return string(out)
}

// TestContract_Tables checks that the tables of ops and error codes in docs/contract.md match the
// definitions of the functions and of the sled service.
func TestContract_Tables(t *testing.T) {
	doc, err := os.ReadFile("../docs/contract.md")
	if err != nil {
		t.Fatal(err)
	}
	subjects, codes := map[string]bool{}, map[string]bool{}
	for _, code := range []wire.Code{wire.RecordNotFound, wire.HopLimitExceeded} { // only custom functions cause these
		codes[fmt.Sprintf("%s | %d | no", code, code.Status())] = true
	}
	sled := sled.Function(wire.Baseboard{PartNumber: "<part>", SerialNumber: "<serial>"})
	for _, fn := range append(builtin.Values(), sled) {
		for _, op := range runtime.SchemasOf(fn).Ops {
			subjects[op.Subject] = true
			for _, code := range op.Errors {
				codes[fmt.Sprintf("%s | %d | %s", code, code.Status(), map[bool]string{true: "yes", false: "no"}[code.Retryable()])] = true
			}
		}
	}
	for what, table := range map[string]struct {
		rows  *regexp.Regexp
		given map[string]bool
	}{
		"op":   {regexp.MustCompile("(?m)^\\| `(muster\\.[^`]+)` \\|"), subjects},
		"code": {regexp.MustCompile(`(?m)^\| ([A-Z]\w+ \| \d{3} \| \w+) \|`), codes},
	} {
		var listed []string
		for _, m := range table.rows.FindAllStringSubmatch(string(doc), -1) {
			listed = append(listed, m[1])
		}
		slices.Sort(listed)
		if diff := cmp.Diff(slices.Sorted(maps.Keys(table.given)), listed); diff != "" {
			t.Errorf("%ss: what is given (-), what the contract lists (+):\n%s", what, diff)
		}
	}
	if len(codes) != len(wire.Codes()) {
		t.Errorf("%d codes are given by ops, %d are in the list", len(codes), len(wire.Codes()))
	}
}

// TestContract_BucketsAndEvents checks that the documented lists of buckets and event types match
// the definitions of the functions.
func TestContract_BucketsAndEvents(t *testing.T) {
	buckets, events := map[string]bool{}, map[string]bool{}
	for _, fn := range builtin.OnNodes() {
		for _, use := range fn.Buckets {
			buckets[use.Bucket.Name] = true
			if use.Bucket.EventType != "" {
				events[use.Bucket.EventType] = true
			}
		}
	}
	for file, list := range map[string]struct {
		listed *regexp.Regexp
		there  map[string]bool
	}{
		"../docs/contract.md": {regexp.MustCompile("(?m)^\\| `(muster_\\w+)` \\| `<"), buckets},
		"../docs/triggers.md": {regexp.MustCompile("`(muster\\.\\w+\\.\\w+\\.v\\d+)`"), events},
	} {
		doc, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		listed := map[string]bool{}
		for _, m := range list.listed.FindAllStringSubmatch(string(doc), -1) {
			listed[m[1]] = true
		}
		if diff := cmp.Diff(list.there, listed); diff != "" {
			t.Errorf("%s: what is there (-), what it lists (+):\n%s", file, diff)
		}
	}
}
