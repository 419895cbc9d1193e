package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/glance"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

// buildWebapp returns the path of the program internal/testing/webapp.
func buildWebapp(t testing.TB) string {
	t.Helper()
	return target{pkg: "muster/internal/testing/webapp"}.build(t)
}

// Health check settings of a webFleet.
const (
	webCheckEvery   = 500 * time.Millisecond
	webCheckTimeout = 3 * time.Second
)

// webFleet is a set of `muster hive --run` processes that run webapp as agent "web". Each hive has
// its own loopback address, and all use the same port.
type webFleet struct {
	t      *testing.T
	url    string // NATS URL
	nc     *nats.Conn
	app    string // path of the webapp binary
	port   int
	pidDir string // has one pid file per hive
	hives  []*webHive
}

// webHive is one host of a webFleet.
type webHive struct {
	fleet                *webFleet
	name, address, store string
	connection           []string // the flags with which it connects
	process              *program
}

// newWebFleet prepares hives h1 to hN. It starts neither them nor a replica.
func newWebFleet(t *testing.T, url string, hives int) *webFleet {
	t.Helper()
	f := newWebFleetOn(t, natstest.Connect(t, url), hives)
	f.url = url
	for _, h := range f.hives {
		h.connection = []string{"--nats", url}
	}
	return f
}

// newWebFleetOn is like newWebFleet, but leaves it to the caller how the hives connect.
func newWebFleetOn(t *testing.T, nc *nats.Conn, hives int) *webFleet {
	t.Helper()
	app := buildWebapp(t)
	f := &webFleet{t: t, nc: nc, app: app, port: natstest.Ports(t, 1), pidDir: t.TempDir()}
	for i := range hives {
		h := &webHive{fleet: f, name: fmt.Sprint("h", i+1), address: fmt.Sprint("127.0.0.", i+2), store: t.TempDir()}
		t.Cleanup(h.killApps)
		f.hives = append(f.hives, h)
	}
	return f
}

// request sends a request to "muster."+op and retries it while the error is retryable.
func (f *webFleet) request(op, body string) parsedReply {
	f.t.Helper()
	a, err := requestOp(f.nc, op, body)
	if err != nil {
		f.t.Fatal(err)
	}
	return a
}

// waitRollout returns the rollout's status once it is neither running nor rolling back.
func (f *webFleet) waitRollout(name string) (s wire.RolloutStatus) {
	f.t.Helper()
	defer func() { f.t.Logf("%+v", s) }()
	natstest.Eventually(f.t, rolloutLimit, "rollout "+name+" stops", func() bool {
		s = wire.RolloutStatus{}
		f.request("rollout.status."+name, "").mustDecode(f.t, &s)
		return s.State != wire.RolloutRunning && s.State != wire.RolloutReturning
	})
	return s
}

func (h *webHive) start() {
	h.process = launch(h.fleet.t, append([]string{"hive", "--name", h.name, "--run", "--store", h.store,
		"--address", h.address, "--check-every", webCheckEvery.String()}, h.connection...)...)
	h.writePID()
}

// writePID writes the hive's pid file, which a webapp with the fault kill-hive reads.
func (h *webHive) writePID() {
	f := h.fleet
	if err := os.WriteFile(filepath.Join(f.pidDir, h.name), []byte(strconv.Itoa(h.process.cmd.Process.Pid)), 0o600); err != nil {
		f.t.Fatal(err)
	}
}

// apps reads the process table and returns the version of each webapp on the hive, by pid.
func (h *webHive) apps() map[int]string {
	apps := map[int]string{}
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, proc := range all {
		if exe, _ := os.Readlink(proc + "/exe"); exe != h.fleet.app && !strings.HasPrefix(exe, h.store+"/") {
			continue
		}
		if dir, _ := os.Readlink(proc + "/cwd"); strings.HasPrefix(dir, h.store+"/") {
			env, _ := os.ReadFile(proc + "/environ")
			_, version, _ := strings.Cut("\x00"+string(env), "\x00VERSION=")
			pid, _ := strconv.Atoi(filepath.Base(proc))
			apps[pid], _, _ = strings.Cut(version, "\x00")
		}
	}
	return apps
}

func (h *webHive) killApps() {
	for pid := range h.apps() {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited already
	}
}

var webClient = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// get sends an HTTP request to the hive's app and returns the version in the response, or "" if the
// request fails.
func (h *webHive) get(ctx context.Context) string {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d/", h.address, h.fleet.port), nil)
	response, err := webClient.Do(request)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return strings.TrimSuffix(string(body), " "+h.name)
}

// checkRunning returns nil if the hive has exactly one app process, and that process serves
// version. If version is "", the hive must have no app process.
func (h *webHive) checkRunning(version string) error {
	served, apps := h.get(context.Background()), h.apps()
	matches := version == "" && len(apps) == 0
	for _, running := range apps {
		matches = len(apps) == 1 && running == version
	}
	if !matches || served != version {
		return fmt.Errorf("%s should run %q, but serves %q with processes %v", h.name, version, served, apps)
	}
	return nil
}

func (h *webHive) status() (s wire.HiveStatus) {
	h.fleet.t.Helper()
	h.fleet.request("declare.status."+h.name, "").mustDecode(h.fleet.t, &s)
	return s
}

// waitServing waits until the hive is in sync and really runs version.
func (h *webHive) waitServing(version string) {
	h.fleet.t.Helper()
	var status wire.HiveStatus
	done := false
	defer func() {
		if !done {
			h.fleet.t.Logf("%v; status: %+v", h.checkRunning(version), status)
		}
	}()
	natstest.Eventually(h.fleet.t, 2*startLimit, h.name+" is in sync and serves "+version, func() bool {
		status = h.status()
		done = status.InSync && h.checkRunning(version) == nil
		return done
	})
}

// agent returns the JSON declaration of an agent that runs a version of webapp. A suffix makes the
// version bad (see faultOf): "typo" misspells a config field, so that the hive rejects the config,
// and other suffixes are passed to webapp as $FAULT.
func (f *webFleet) agent(version string) string {
	field := "command"
	if faultOf(version) == "typo" {
		field = strings.Replace(field, "mm", "m", 1)
	}
	return fmt.Sprintf(`{"state":"up","config":{%q:[%q],"env":{"VERSION":%q,"FAULT":%q,"PID_DIR":%q,"PORT":%d},`+
		`"check":{"http":"http://:%[6]d/","timeout":%[7]q,"strict":true},"service":{"name":"web","address":":%[6]d","drain":"100ms"}}}`,
		field, f.app, version, faultOf(version), f.pidDir, f.port, webCheckTimeout)
}

// faultOf returns the fault of a version such as "v3-crash", or "" for a good version.
func faultOf(version string) string {
	_, fault, _ := strings.Cut(version, "-")
	return fault
}

// waitFindings waits until `muster status` lists exactly these hives and rollouts as needing
// attention, with the matching exit code, and returns its output. want must be sorted.
func (f *webFleet) waitFindings(want ...string) (output string) {
	f.t.Helper()
	defer func() {
		if f.t.Failed() {
			f.t.Log(output)
		}
	}()
	natstest.Eventually(f.t, startLimit, fmt.Sprintf("muster status names %q", want), func() bool {
		cmd := newProgram(f.t, "status", "--nats", f.url, "-o", "json")
		_ = cmd.cmd.Run() // the exit code is checked below
		output = cmd.out.String()
		var summary glance.Summary
		if json.Unmarshal([]byte(output), &summary) != nil {
			return false
		}
		var got []string
		for _, section := range summary.Sections {
			for _, finding := range section.Findings {
				if finding.Grade == spec.Faulty {
					got = append(got, finding.Name)
				}
			}
		}
		slices.Sort(got)
		return slices.Equal(got, want) && cmd.cmd.ProcessState.ExitCode() == min(len(want), 1)
	})
	return output
}
