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

// storage is the medium on which the servers store their data.
type storage struct {
	name   string // title of the results table
	dir    string
	synced bool // the servers must sync every write to disk before they acknowledge it
}

// availableStorages returns the media to benchmark: memory (only if /dev/shm is a tmpfs) and disk.
func availableStorages() []storage {
	disk := storage{"every write synced to disk", "/var/tmp", true}
	if _, err := os.Stat(disk.dir); err != nil {
		disk.dir = os.TempDir()
	}
	const memory = "/dev/shm"
	if mounts, err := os.ReadFile("/proc/mounts"); err != nil || !strings.Contains(string(mounts), " "+memory+" tmpfs ") {
		return []storage{disk}
	}
	return []storage{{"store in memory", memory, false}, disk}
}

// servers is a group of server processes that listen on loopback and share a temporary directory.
type servers struct {
	storage
	stops []func() // each kills one process and waits for it to exit
}

// newServers returns an empty group with a new temporary directory on the given storage.
func newServers(medium storage) (*servers, error) {
	dir, err := os.MkdirTemp(medium.dir, "muster-peers-")
	medium.dir = dir
	return &servers{storage: medium}, err
}

// stop kills the servers and removes their data.
func (s *servers) stop() {
	for _, stop := range s.stops {
		stop()
	}
	os.RemoveAll(s.dir) //nolint:errcheck // best effort; the directory is temporary
}

// start starts a server and waits until healthURL returns 200. If the server exits first or 30 s
// pass, the error includes the server's log.
func (s *servers) start(ctx context.Context, healthURL, program string, args ...string) error {
	log, err := os.Create(filepath.Join(s.dir, "log"+strconv.Itoa(len(s.stops))))
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // only the child process writes to the file
	ctx, kill := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		kill()
		return err
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		cmd.Wait() //nolint:errcheck // start returns an error if the server exits early
	}()
	s.stops = append(s.stops, func() { kill(); <-exited })
	timeout := time.After(30 * time.Second)
	for {
		if resp, err := http.Get(healthURL); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-exited:
		case <-timeout:
		}
		output, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%s failed to start:\n%s", program, output)
	}
}

// startNATS starts a NATS server with JetStream.
func (s *servers) startNATS(ctx context.Context, program string) (url string, err error) {
	address, httpAddress := freeAddress(), freeAddress()
	config := fmt.Sprintf("listen: %q\nhttp: %q\njetstream {\n store_dir: %q\n", address, httpAddress, s.dir)
	if s.synced {
		config += " sync_interval: always\n"
	}
	file := filepath.Join(s.dir, "nats.conf")
	if err := os.WriteFile(file, []byte(config+"}\n"), 0o600); err != nil {
		return "", err
	}
	return "nats://" + address, s.start(ctx, "http://"+httpAddress+"/healthz", program, "-c", file)
}

// startEtcd starts an etcd server with its default settings, which sync every write.
func (s *servers) startEtcd(ctx context.Context, program string) (url string, err error) {
	url = "http://" + freeAddress()
	peers := "http://" + freeAddress()
	return url, s.start(ctx, url+"/health", program, "--data-dir", filepath.Join(s.dir, "etcd"), "--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers)
}

// startMuster starts one `muster serve` replica that connects to the NATS server at url.
func (s *servers) startMuster(ctx context.Context, program, url string) error {
	httpAddress := freeAddress()
	return s.start(ctx, "http://"+httpAddress+"/readyz", program, "serve", "--nats", url, "--http", httpAddress)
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
