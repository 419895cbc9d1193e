package acceptance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// natsProcess is a nats-server as a process of its own: it can be killed and stopped as those of natstest cannot.
type natsProcess struct {
	*program
	name, conf   string
	url, monitor string
	lines        []*natstest.Proxy // all that join it to the others
}

// natsConf is what deploy/nats/cluster.conf says, without users and TLS, and with little room for who reads slowly.
const natsConf = `
server_name: %q
listen: %q
http: %q
max_payload: 256KB
max_pending: 1MB
write_deadline: "2s"
logtime: false
jetstream { store_dir: %q, sync_interval: always, max_file_store: 1GB, max_memory_store: 64MB }
`

// natsClusterConf has a server go to the others through lines that a test can cut. Servers tell each other where the rest
// is, and would go there directly: so they say that they are where nobody is.
const natsClusterConf = `cluster { name: whole, listen: %q, advertise: %q, routes: [ %s ] }
`

// startServers starts n servers, a cluster if there are several, and returns once all follow a leader.
func startServers(t testing.TB, n int) []*natsProcess {
	t.Helper()
	address := func() string { return strings.TrimPrefix(natstest.Reserve(t).URL(), "nats://") }
	var all []*natsProcess
	var listen []string
	for i := range n {
		all, listen = append(all, &natsProcess{name: fmt.Sprintf("n%d", i+1)}), append(listen, address())
	}
	for i, s := range all {
		client, monitor, dir := address(), address(), t.TempDir()
		s.url, s.monitor, s.conf = "nats://"+client, "http://"+monitor, filepath.Join(dir, "server.conf")
		conf := fmt.Sprintf(natsConf, s.name, client, monitor, dir)
		if n > 1 {
			routes := []string{"nats-route://" + listen[i]} // itself, so that it counts as many as there are
			for j, other := range all {
				if i != j {
					line := natstest.StartProxy(t, listen[j])
					s.lines, other.lines = append(s.lines, line), append(other.lines, line)
					routes = append(routes, "nats-route"+strings.TrimPrefix(line.URL(), "nats"))
				}
			}
			conf += fmt.Sprintf(natsClusterConf, listen[i], address(), strings.Join(routes, ", "))
		}
		if err := os.WriteFile(s.conf, []byte(conf), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range all {
		s.up(t)
	}
	for _, s := range all {
		s.waitWhole(n)
	}
	return all
}

// urlOf is the address of all servers, as NATS_URL takes it.
func urlOf(servers []*natsProcess) string {
	var urls []string
	for _, s := range servers {
		urls = append(urls, s.url)
	}
	return strings.Join(urls, ",")
}

// up starts the server, on what it stored before.
func (s *natsProcess) up(t testing.TB) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s.program = prepare(t)
	env := append(s.cmd.Env, asNATSServer+"=1")
	s.cmd = exec.Command(self, "-c", s.conf)
	s.cmd.Env, s.cmd.Stdout, s.cmd.Stderr = env, s.out, s.err
	s.start()
}

// kill ends the server as a power cut does its process, but for what the kernel holds.
func (s *natsProcess) kill() {
	s.t.Helper()
	s.signal(syscall.SIGKILL)
	s.waitExit(startLimit)
}

// cut has nothing pass between the server and the others while on. Nobody is told, all live on, and clients reach each.
func (s *natsProcess) cut(on bool) {
	for _, line := range s.lines {
		line.Blackhole(on)
	}
}

// waitWhole waits until the server has JetStream, a leader, n-1 others, and all that it holds copies of.
func (s *natsProcess) waitWhole(n int) {
	s.t.Helper()
	natstest.Eventually(s.t, wholeLimit, "server "+s.name+" is whole again", func() bool {
		var health struct{ Status string }
		var routes struct {
			Routes []struct {
				Name string `json:"remote_name"`
			}
		}
		if !s.ask("/healthz", &health) || health.Status != "ok" || !s.ask("/routez", &routes) {
			return false
		}
		others := map[string]bool{}
		for _, r := range routes.Routes {
			others[r.Name] = true
		}
		return len(others) == n-1
	})
}

// slowConsumers is how many clients the server has cut off since they read too slowly.
func (s *natsProcess) slowConsumers() int {
	var v struct {
		Slow int `json:"slow_consumers"`
	}
	if !s.ask("/varz", &v) {
		return -1
	}
	return v.Slow
}

// ask asks the server's monitor; false when it does not answer.
func (s *natsProcess) ask(path string, v any) bool {
	u, err := url.JoinPath(s.monitor, path)
	if err != nil {
		return false
	}
	r, err := (&http.Client{Timeout: 2 * time.Second}).Get(u)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(v) == nil
}
