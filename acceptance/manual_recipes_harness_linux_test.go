package acceptance

import (
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// This file is the harness for testing the recipes in docs/services.md with real third-party
// clients of Muster's DNS server: HAProxy, nginx and unbound.

// clientLimit bounds every wait for a client program. Most take a few seconds.
const clientLimit = time.Minute

// dnsFleet is a webFleet with one replica that serves DNS on a fixed address.
type dnsFleet struct {
	*webFleet
	dns     string
	replica *program
}

// startDNSFleet starts NATS, a replica and the hives. No agent is declared yet.
func startDNSFleet(t *testing.T, hives int) *dnsFleet {
	t.Helper()
	f := &dnsFleet{webFleet: newWebFleet(t, natstest.Start(t).URL(), hives), dns: freeDNSAddress(t)}
	f.startReplica()
	for _, h := range f.hives {
		h.start()
	}
	return f
}

// freeDNSAddress returns an unused address for a DNS server. It avoids 127.0.0.1, where
// natstest.Ports holds the UDP port as its reservation.
func freeDNSAddress(t *testing.T) string { return fmt.Sprint("127.0.0.2:", natstest.Ports(t, 1)) }

func (f *dnsFleet) startReplica() { f.replica = serveProcess(f.t, f.url, "--dns", f.dns) }

// webAgent returns the declaration of an agent that runs a version of webapp, with the default
// drain time.
func (f *dnsFleet) webAgent(version string, checkTimeout time.Duration) string {
	return fmt.Sprintf(`{"state":"up","config":{"command":[%q],"env":{"VERSION":%q,"PORT":%d},`+
		`"check":{"http":"http://:%[3]d/","timeout":%[4]q,"strict":true},"service":{"name":"web","address":":%[3]d"}}}`,
		f.app, version, f.port, checkTimeout)
}

// deploy declares v1 on all hives and waits until they serve it.
func (f *dnsFleet) deploy(checkTimeout time.Duration) {
	f.t.Helper()
	for _, h := range f.hives {
		f.request("declare.set."+h.name+".web", f.webAgent("v1", checkTimeout)).mustSucceed(f.t)
	}
	for _, h := range f.hives {
		h.waitServing("v1")
	}
}

// stopAgent declares the hive's agent offline and waits until its process has exited.
func (f *dnsFleet) stopAgent(h *webHive) {
	f.t.Helper()
	f.request("declare.set."+h.name+".web", stateBody("offline")).mustSucceed(f.t)
	natstest.Eventually(f.t, clientLimit, "the app on "+h.name+" exits", func() bool { return len(h.apps()) == 0 })
}

// addBackend registers a backend of service "web" and returns a function that deregisters it.
func (f *dnsFleet) addBackend(name, address string) (remove func()) {
	f.t.Helper()
	var l wire.Lease
	f.request("resolve.register.web."+name, fmt.Sprintf(`{"address":%q,"ttl":"1h"}`, address)).mustDecode(f.t, &l)
	return func() { f.request("resolve.deregister.web."+name, leaseBody(l.Lease)).mustSucceed(f.t) }
}

// startClient writes config to dir/config and runs a program in dir until the test ends.
func startClient(t *testing.T, dir, config, name string, args ...string) *program {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "config"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	p := newProgram(t)
	p.cmd = exec.Command(name, args...)
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = dir, p.err, p.err
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test timeout runs no cleanups
	p.start()
	return p
}

// waitListening waits until the program accepts connections, and fails immediately if it exits.
func waitListening(p *program, network, address string) {
	p.t.Helper()
	natstest.Eventually(p.t, clientLimit, p.cmd.Args[0]+" listens on "+address, func() bool {
		if !p.running() {
			p.t.Fatalf("%s exited", p.cmd.Args[0])
		}
		conn, err := net.DialTimeout(network, address, clientLimit)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// proxy is a running HAProxy or nginx.
type proxy struct {
	t       *testing.T
	process *program
	address string
}

var proxyClient = &http.Client{Timeout: clientLimit, Transport: &http.Transport{DisableKeepAlives: true}}

// get sends one request on a new connection and returns the body. Any status but 200 is an error.
func (p proxy) get() (string, error) {
	response, err := proxyClient.Get("http://" + p.address)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %s", response.Status)
	}
	return string(body), err
}

// waitAnswers waits until a series of requests succeeds and returns exactly these bodies.
func (p proxy) waitAnswers(want ...string) {
	p.t.Helper()
	var got []string
	defer func() {
		if p.t.Failed() {
			p.t.Logf("last answers: %q", got)
		}
	}()
	want = slices.Sorted(slices.Values(want))
	natstest.Eventually(p.t, clientLimit, fmt.Sprintf("the proxy answers with %q", want), func() bool {
		seen := map[string]bool{}
		for range 2*len(want) + 20 { // nginx picks a backend at random
			body, err := p.get()
			if err != nil {
				got = []string{err.Error()}
				return false
			}
			seen[body] = true
		}
		got = slices.Sorted(maps.Keys(seen))
		return slices.Equal(got, want)
	})
}

// startLoad sends up to 200 requests a second until stop is called or the test ends. The test fails
// if any request does.
func (p proxy) startLoad() (stop func()) {
	var (
		workers  sync.WaitGroup
		mu       sync.Mutex
		answers  = map[string]int{}
		failures = map[string]int{}
		done     = make(chan struct{})
	)
	for range 4 {
		workers.Go(func() {
			for tick := time.Tick(20 * time.Millisecond); ; {
				body, err := p.get()
				mu.Lock()
				if err != nil {
					failures[err.Error()]++
				} else {
					answers[body]++
				}
				mu.Unlock()
				select {
				case <-done:
					return
				case <-tick:
				}
			}
		})
	}
	stop = sync.OnceFunc(func() {
		close(done)
		workers.Wait()
		p.t.Logf("answers under load: %v", answers)
		if len(failures) > 0 {
			p.t.Errorf("failed requests: %v", failures)
		}
	})
	p.t.Cleanup(stop)
	return stop
}

// haproxy is HAProxy running the recipe from docs/services.md.
type haproxy struct {
	proxy
	socket string
}

func startHAProxy(t *testing.T, nameserver string) haproxy {
	t.Helper()
	dir, err := os.MkdirTemp("", "haproxy") // t.TempDir can be too long for a Unix socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	h := haproxy{proxy{t: t, address: fmt.Sprint("127.0.0.1:", natstest.Ports(t, 1))}, filepath.Join(dir, "admin.sock")}
	config := servicesBlock(t, "server-template",
		"/run/haproxy/admin.sock", h.socket, "127.0.0.1:8053", nameserver, "bind :80", "bind "+h.address)
	h.process = startClient(t, dir, config, "haproxy", "-db", "-n", "200", "-f", "config")
	waitListening(h.process, "unix", h.socket)
	waitListening(h.process, "tcp", h.address)
	return h
}

// command runs a command on the stats socket and returns its output.
func (h haproxy) command(line string) string {
	h.t.Helper()
	conn, err := net.DialTimeout("unix", h.socket, clientLimit)
	if err != nil {
		h.t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(clientLimit)) // fails only on a closed connection
	fmt.Fprintln(conn, line)
	out, err := io.ReadAll(conn)
	if err != nil {
		h.t.Fatalf("%s: %v", line, err)
	}
	return string(out)
}

// stats returns the rows of "show stat", each by column name.
func (h haproxy) stats() (rows []map[string]string) {
	h.t.Helper()
	table, err := csv.NewReader(strings.NewReader(h.command("show stat"))).ReadAll()
	if err != nil || len(table) < 2 {
		h.t.Fatalf("show stat returned %q: %v", table, err)
	}
	for _, values := range table[1:] {
		row := map[string]string{}
		for i, column := range table[0] {
			row[column] = values[i]
		}
		rows = append(rows, row)
	}
	return rows
}

// servers returns the addresses of the servers that are not in maintenance, sorted.
func (h haproxy) servers() (addresses []string) {
	h.t.Helper()
	for _, row := range h.stats() {
		if row["status"] == "no check" && row["addr"] != "" {
			addresses = append(addresses, row["addr"])
		}
	}
	slices.Sort(addresses)
	return addresses
}

// waitServers waits until HAProxy balances over exactly these addresses.
func (h haproxy) waitServers(want ...string) {
	h.t.Helper()
	want = slices.Sorted(slices.Values(want))
	natstest.Eventually(h.t, clientLimit, fmt.Sprint("HAProxy's servers are ", want), func() bool {
		return slices.Equal(h.servers(), want)
	})
}

// dnsAnswers returns how many valid DNS answers HAProxy has received.
func (h haproxy) dnsAnswers() (n int) {
	h.t.Helper()
	out := h.command("show resolvers")
	_, rest, _ := strings.Cut(out, " valid:")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		h.t.Fatalf("show resolvers returned %q: %v", out, err)
	}
	return n
}

// startLoadWithoutRetries is like startLoad, but stop also fails the test if HAProxy failed to
// reach a backend during the load. HAProxy's retries hide that from clients, and would hide a
// missing drain from the test.
func (h haproxy) startLoadWithoutRetries() (stop func()) {
	h.command("clear counters all") // requests before the first DNS answer count as errors
	stopLoad := h.startLoad()
	return func() {
		h.t.Helper()
		stopLoad()
		rows := h.stats()
		total := rows[slices.IndexFunc(rows, func(row map[string]string) bool { return row["svname"] == "BACKEND" })]
		for _, counter := range []string{"wretr", "wredis", "econ", "eresp"} {
			if total[counter] != "0" {
				h.t.Errorf("HAProxy's counter %s is %q, want 0", counter, total[counter])
			}
		}
	}
}

// startNginx runs the recipe from docs/services.md, in one process and with all files in a
// temporary directory.
func startNginx(t *testing.T, nameserver string, backendPort int) proxy {
	t.Helper()
	dir, p := t.TempDir(), proxy{t: t, address: fmt.Sprint("127.0.0.1:", natstest.Ports(t, 1))}
	config := `daemon off;
master_process off;
pid nginx.pid;
error_log stderr warn;
events {}
http {
access_log off;
client_body_temp_path tmp;
proxy_temp_path tmp;
fastcgi_temp_path tmp;
scgi_temp_path tmp;
uwsgi_temp_path tmp;
` + servicesBlock(t, "proxy_pass",
		"listen 80", "listen "+p.address, "127.0.0.1:8053", nameserver, ":8080", fmt.Sprint(":", backendPort)) + "}\n"
	p.process = startClient(t, dir, config, "nginx", "-e", "stderr", "-p", dir, "-c", "config")
	waitListening(p.process, "tcp", p.address)
	return p
}

// startUnbound runs the recipe from docs/services.md and returns unbound's address.
//
// DNSSEC validation is on, as on Debian, but with a made-up root key. All other zones are forwarded
// to the replica, which refuses them, so unbound never contacts the root servers.
func startUnbound(t *testing.T, upstream string) nameserver {
	t.Helper()
	dir, address := t.TempDir(), freeDNSAddress(t)
	at := strings.NewReplacer(":", "@").Replace
	config := fmt.Sprintf(`server:
    interface: %s
    outgoing-interface: 127.0.0.1
    do-ip6: no
    directory: %q
    chroot: ""
    username: ""
    pidfile: ""
    use-syslog: no
    module-config: "validator iterator"
    trust-anchor: ". DS 1 8 2 %064d"
    trust-anchor-signaling: no
forward-zone:
    name: "."
    forward-addr: %s
`, at(address), dir, 0, at(upstream)) + servicesBlock(t, "forward-zone", "127.0.0.1@8053", at(upstream))
	waitListening(startClient(t, dir, config, "unbound", "-d", "-c", "config"), "tcp", address)
	return nameserver(address)
}
