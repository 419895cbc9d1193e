package acceptance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// natsProcess is a nats-server that runs as a separate process. Unlike the in-process servers of
// natstest, it can be killed with SIGKILL and frozen with SIGSTOP.
type natsProcess struct {
	*program
	name, conf   string            // server name; path of the config file
	url, monitor string            // client URL; HTTP monitoring URL
	routeProxies []*natstest.Proxy // carry all routes to and from the other servers
}

// natsConf mirrors deploy/nats/cluster.conf, without users and TLS. Its max_pending is small, so
// that tests can provoke slow consumer disconnects.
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

// natsClusterConf routes a server to its peers through proxies that a test can block. Servers
// gossip their addresses and would then connect directly, so each advertises an unused address.
const natsClusterConf = `cluster { name: whole, listen: %q, advertise: %q, routes: [ %s ] }
`

// startServers starts n servers, as a cluster if n > 1, and returns when all of them are healthy.
// settings are added to each server's config file.
func startServers(t testing.TB, n int, settings ...string) []*natsProcess {
	t.Helper()
	var all []*natsProcess
	var routeAddresses []string
	for i := range n {
		all, routeAddresses = append(all, &natsProcess{name: fmt.Sprintf("n%d", i+1)}), append(routeAddresses, reserveAddress(t))
	}
	for i, s := range all {
		client, monitor, dir := reserveAddress(t), reserveAddress(t), t.TempDir()
		s.url, s.monitor, s.conf = "nats://"+client, "http://"+monitor, filepath.Join(dir, "server.conf")
		conf := fmt.Sprintf(natsConf, s.name, client, monitor, dir) + strings.Join(settings, "\n") + "\n"
		if n > 1 {
			routes := []string{"nats-route://" + routeAddresses[i]} // A route to itself makes the server expect a cluster of n.
			for j, other := range all {
				if i != j {
					proxy := natstest.StartProxy(t, routeAddresses[j])
					s.routeProxies, other.routeProxies = append(s.routeProxies, proxy), append(other.routeProxies, proxy)
					routes = append(routes, "nats-route"+strings.TrimPrefix(proxy.URL(), "nats"))
				}
			}
			conf += fmt.Sprintf(natsClusterConf, routeAddresses[i], reserveAddress(t), strings.Join(routes, ", "))
		}
		if err := os.WriteFile(s.conf, []byte(conf), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range all {
		s.boot(t)
	}
	for _, s := range all {
		s.waitHealthy(n)
	}
	return all
}

// joinURLs returns the client URLs of the servers, separated by commas as in NATS_URL.
func joinURLs(servers []*natsProcess) string {
	var urls []string
	for _, s := range servers {
		urls = append(urls, s.url)
	}
	return strings.Join(urls, ",")
}

// boot starts or restarts the server process. The server keeps its store across restarts.
func (s *natsProcess) boot(t testing.TB) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s.program = newProgram(t)
	env := append(s.cmd.Env, natsServerEnv+"=1")
	s.cmd = exec.Command(self, "-c", s.conf)
	s.cmd.Env, s.cmd.Stdout, s.cmd.Stderr = env, s.out, s.err
	s.start()
}

// kill sends SIGKILL and waits for the exit. Unlike in a power failure, data in the kernel's page
// cache survives.
func (s *natsProcess) kill() {
	s.t.Helper()
	s.signal(syscall.SIGKILL)
	s.waitExit(startLimit)
}

// setPartitioned blocks or unblocks all traffic between this server and its peers. No connection is
// closed, and clients can still reach every server.
func (s *natsProcess) setPartitioned(on bool) {
	for _, proxy := range s.routeProxies {
		proxy.Blackhole(on)
	}
}

// waitHealthy waits until the server has routes to its n-1 peers and its /healthz passes, which
// means that JetStream has a leader and the server's streams have caught up.
func (s *natsProcess) waitHealthy(n int) {
	s.t.Helper()
	natstest.Eventually(s.t, recoveryLimit, "server "+s.name+" is healthy", func() bool {
		var health struct{ Status string }
		var routes struct {
			Routes []struct {
				Name string `json:"remote_name"`
			}
		}
		if !s.getMonitor("/healthz", &health) || health.Status != "ok" || !s.getMonitor("/routez", &routes) {
			return false
		}
		peers := map[string]bool{}
		for _, r := range routes.Routes {
			peers[r.Name] = true
		}
		return len(peers) == n-1
	})
}

// droppedClients returns how many clients the server has disconnected because they read too slowly
// or missed its pings, or -1 if the server does not respond.
func (s *natsProcess) droppedClients() int {
	var v struct {
		Slow  struct{ Clients int } `json:"slow_consumer_stats"`
		Stale struct{ Clients int } `json:"stale_connection_stats"`
	}
	if !s.getMonitor("/varz", &v) {
		return -1
	}
	return v.Slow.Clients + v.Stale.Clients
}

// getMonitor decodes a page of the server's monitoring endpoint into v, and reports whether that
// succeeded.
func (s *natsProcess) getMonitor(path string, v any) bool {
	r, err := (&http.Client{Timeout: 2 * time.Second}).Get(s.monitor + path)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(v) == nil
}

// deployOnly matches the parts of deploy/nats/cluster.conf that need files: its users and TLS.
var deployOnly = regexp.MustCompile(`(?ms)^include [^\n]*$|^ *tls \{.*?\}`)

// startDeployedCluster starts three servers with deploy/nats/cluster.conf, without its users and TLS.
func startDeployedCluster(t testing.TB) []*natsProcess {
	t.Helper()
	deployed, err := os.ReadFile("../deploy/nats/cluster.conf")
	if err != nil {
		t.Fatal(err)
	}
	routes := []string{reserveAddress(t), reserveAddress(t), reserveAddress(t)}
	var all []*natsProcess
	for i, route := range routes {
		client, monitor, dir := reserveAddress(t), reserveAddress(t), t.TempDir()
		s := &natsProcess{name: fmt.Sprintf("n%d", i+1), url: "nats://" + client, monitor: "http://" + monitor, conf: filepath.Join(dir, "server.conf")}
		conf := strings.NewReplacer(
			"$NODE", s.name, "$LISTEN", strconv.Quote(client), "$ROUTE", strconv.Quote(route), "$STORE", strconv.Quote(dir),
			"127.0.0.1:6231", routes[0], "127.0.0.1:6232", routes[1], "127.0.0.1:6233", routes[2],
		).Replace(deployOnly.ReplaceAllString(string(deployed), ""))
		if err := os.WriteFile(s.conf, fmt.Appendf(nil, "%s\nhttp: %q\n", conf, monitor), 0o600); err != nil {
			t.Fatal(err)
		}
		s.boot(t)
		all = append(all, s)
	}
	for _, s := range all {
		s.waitHealthy(len(all))
	}
	return all
}

// reserveAddress returns an unused loopback address.
func reserveAddress(t testing.TB) string {
	return strings.TrimPrefix(natstest.Reserve(t).URL(), "nats://")
}
