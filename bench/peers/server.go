package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// This file starts and stops the servers that the benchmark compares (NATS, etcd and Muster) as
// child processes.

// Names that go build gives the server binaries.
const (
	natsProgram = "nats-server"
	etcdProgram = "server"
)

// servers is a group of server processes that listen on loopback and share a temporary directory.
type servers struct {
	setup
	logDir    string
	stops     []func() // each ends one process or connection, and waits for that
	storePIDs []int    // the processes that store the data
}

// newServers returns an empty group with a new temporary directory below s.dir.
func newServers(s setup) (*servers, error) {
	dir, err := os.MkdirTemp(s.dir, "muster-peers-")
	s.dir = dir
	return &servers{setup: s, logDir: dir}, err
}

// keepLogsIn makes the servers log to a new directory below dir, which stop does not remove.
func (s *servers) keepLogsIn(dir string) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	s.logDir, err = os.MkdirTemp(dir, s.name+time.Now().Format("-150405-"))
	return err
}

// stop kills the servers and removes their data.
func (s *servers) stop() {
	for _, stop := range s.stops {
		stop()
	}
	os.RemoveAll(s.dir) //nolint:errcheck // best effort; the directory is temporary
}

// process is a server that has been started, but may not be ready yet.
type process struct {
	pid       int
	log       string // path of the file with its output
	healthURL string
	exited    <-chan struct{}
}

// start starts a server that returns 200 at healthURL once it is ready.
func (s *servers) start(ctx context.Context, healthURL string, command ...string) (process, error) {
	log, err := os.Create(filepath.Join(s.logDir, "log"+strconv.Itoa(len(s.stops))))
	if err != nil {
		return process{}, err
	}
	defer log.Close() //nolint:errcheck // only the child process writes to the file
	ctx, kill := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		kill()
		return process{}, err
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		cmd.Wait() //nolint:errcheck // awaitReady returns an error if the server exits early
	}()
	s.stops = append(s.stops, func() { kill(); <-exited })
	return process{cmd.Process.Pid, log.Name(), healthURL, exited}, nil
}

// awaitReady waits until p is healthy. If p exits first or 30 s pass, the error includes its log.
func (p process) awaitReady() error {
	timeout := time.After(30 * time.Second)
	for {
		if resp, err := http.Get(p.healthURL); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-p.exited:
		case <-timeout:
		}
		output, _ := os.ReadFile(p.log)
		return fmt.Errorf("a server failed to start:\n%s", output)
	}
}

// member is one server of a NATS or etcd cluster.
type member struct {
	healthURL string
	command   []string
}

// startStore starts all members and then waits for them, because none is healthy without a majority.
func (s *servers) startStore(ctx context.Context, members []member) error {
	var started []process
	for _, m := range members {
		p, err := s.start(ctx, m.healthURL, delayFsync(s.fsyncDelay, m.command)...)
		if err != nil {
			return err
		}
		started, s.storePIDs = append(started, p), append(s.storePIDs, p.pid)
	}
	for _, p := range started {
		if err := p.awaitReady(); err != nil {
			return err
		}
	}
	return nil
}

// startNATS starts the NATS servers, with JetStream, and returns their URLs.
func (s *servers) startNATS(ctx context.Context, program string) ([]string, error) {
	urls, routes := s.freeURLs("nats"), s.freeURLs("nats-route")
	members := make([]member, s.members)
	for i := range members {
		name, monitor := "n"+strconv.Itoa(i), freeAddress()
		config := fmt.Sprintf("server_name: %s\nlisten: %q\nhttp: %q\n", name, hostPort(urls[i]), monitor)
		if s.members > 1 {
			config += fmt.Sprintf("cluster {\n name: peers\n listen: %q\n routes: [%s]\n}\n", hostPort(routes[i]), strings.Join(routes, ", "))
		}
		config += fmt.Sprintf("jetstream {\n store_dir: %q\n", filepath.Join(s.dir, name))
		if s.synced {
			config += " sync_interval: always\n"
		}
		file := filepath.Join(s.dir, name+".conf")
		if err := os.WriteFile(file, []byte(config+"}\n"), 0o600); err != nil {
			return nil, err
		}
		members[i] = member{"http://" + monitor + "/healthz", []string{program, "-c", file}}
	}
	return urls, s.startStore(ctx, members)
}

// startEtcd starts the etcd members with their default settings, which sync every write.
func (s *servers) startEtcd(ctx context.Context, program string) (access, error) {
	scheme, cert, tlsFlags := "http", "", []string(nil)
	if s.nodes { // As on Muster's nodes, all connections use TLS, and peers verify each other.
		scheme, cert = "https", filepath.Join(s.dir, "etcd.pem")
		key := filepath.Join(s.dir, "etcd.key")
		if err := writeCertificate(cert, key); err != nil {
			return access{}, err
		}
		tlsFlags = []string{"--cert-file", cert, "--key-file", key, "--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", cert, "--peer-client-cert-auth"}
	}
	urls, peers, monitors := s.freeURLs(scheme), s.freeURLs(scheme), s.freeURLs("http")
	var cluster []string
	for i, peer := range peers {
		cluster = append(cluster, fmt.Sprintf("e%d=%s", i, peer))
	}
	members := make([]member, s.members)
	for i := range members {
		name := "e" + strconv.Itoa(i)
		members[i] = member{monitors[i] + "/health", append([]string{
			program, "--name", name, "--data-dir", filepath.Join(s.dir, name), "--listen-client-urls", urls[i], "--advertise-client-urls", urls[i],
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i], "--initial-cluster", strings.Join(cluster, ","),
			"--listen-metrics-urls", monitors[i],
		}, tlsFlags...)}
	}
	return access{URLs: urls, CA: cert}, s.startStore(ctx, members)
}

// startMuster starts one `muster serve` replica that connects to the NATS server at url.
func (s *servers) startMuster(ctx context.Context, program, url string) error {
	address := freeAddress()
	p, err := s.start(ctx, "http://"+address+"/readyz", program, "serve", "--nats", url, "--http", address, "--replicas", strconv.Itoa(s.members))
	if err != nil {
		return err
	}
	return p.awaitReady()
}

// freeURLs returns a URL with an unused loopback address for each member of the store.
func (s *servers) freeURLs(scheme string) []string {
	urls := make([]string, s.members)
	for i := range urls {
		urls[i] = scheme + "://" + freeAddress()
	}
	return urls
}

func hostPort(url string) string {
	_, address, _ := strings.Cut(url, "://")
	return address
}

// usedAddresses holds the addresses that freeAddress has returned. The kernel may offer a port
// again before its server has started listening.
var usedAddresses sync.Map

// freeAddress returns an unused loopback address.
func freeAddress() string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "127.0.0.1:0" // the failure surfaces when the server is started
	}
	defer l.Close()
	if _, taken := usedAddresses.LoadOrStore(l.Addr().String(), true); taken {
		return freeAddress()
	}
	return l.Addr().String()
}

// retry calls try until it succeeds, for at most requestTimeout, and returns its last error.
func retry(try func() error) error {
	for end := time.Now().Add(requestTimeout); ; time.Sleep(50 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}
