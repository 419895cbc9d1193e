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

// What go build calls the servers.
const (
	natsProgram = "nats-server"
	etcdProgram = "server"
)

// place is where stores lie.
type place struct {
	name   string
	dir    string
	synced bool // every write reaches the disk before it is acknowledged
}

// places are those that this machine has.
func places() []place {
	disk := place{"every write synced to disk", "/var/tmp", true}
	if _, err := os.Stat(disk.dir); err != nil {
		disk.dir = os.TempDir()
	}
	const memory = "/dev/shm"
	if mounts, err := os.ReadFile("/proc/mounts"); err != nil || !strings.Contains(string(mounts), " "+memory+" tmpfs ") {
		return []place{disk}
	}
	return []place{{"store in memory", memory, false}, disk}
}

// servers are processes on loopback and what they store.
type servers struct {
	place
	stops []func()
}

func newServers(p place) (*servers, error) {
	dir, err := os.MkdirTemp(p.dir, "muster-peers-")
	p.dir = dir
	return &servers{place: p}, err
}

// stop kills them and removes what they stored.
func (s *servers) stop() {
	for _, stop := range s.stops {
		stop()
	}
	os.RemoveAll(s.dir) //nolint:errcheck // what is left lies in a temporary directory
}

// run starts a server and returns when it says over HTTP that it is well.
func (s *servers) run(ctx context.Context, health, program string, args ...string) error {
	log, err := os.Create(filepath.Join(s.dir, "log"+strconv.Itoa(len(s.stops))))
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the server writes it
	ctx, kill := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		kill()
		return err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		cmd.Wait() //nolint:errcheck // it is killed
	}()
	s.stops = append(s.stops, func() { kill(); <-ended })
	limit := time.After(30 * time.Second)
	for {
		if answer, err := http.Get(health); err == nil {
			answer.Body.Close()
			if answer.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-ended:
		case <-limit:
		}
		said, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%s does not start:\n%s", program, said)
	}
}

// nats starts a NATS server with JetStream.
func (s *servers) nats(ctx context.Context, program string) (url string, err error) {
	address, http := freeAddress(), freeAddress()
	config := fmt.Sprintf("listen: %q\nhttp: %q\njetstream {\n store_dir: %q\n", address, http, s.dir)
	if s.synced {
		config += " sync_interval: always\n"
	}
	file := filepath.Join(s.dir, "nats.conf")
	if err := os.WriteFile(file, []byte(config+"}\n"), 0o600); err != nil {
		return "", err
	}
	return "nats://" + address, s.run(ctx, "http://"+http+"/healthz", program, "-c", file)
}

// etcd starts an etcd server as it is by default: it syncs every write.
func (s *servers) etcd(ctx context.Context, program string) (url string, err error) {
	url = "http://" + freeAddress()
	peers := "http://" + freeAddress()
	return url, s.run(ctx, url+"/health", program, "--data-dir", filepath.Join(s.dir, "etcd"), "--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers)
}

// muster starts a replica of the functions.
func (s *servers) muster(ctx context.Context, program, url string) error {
	http := freeAddress()
	return s.run(ctx, "http://"+http+"/readyz", program, "serve", "--nats", url, "--http", http)
}

// given holds the addresses that were handed out: the kernel may name one again before its server listens.
var given sync.Map

// freeAddress is one on loopback that nobody listens on.
func freeAddress() string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "127.0.0.1:0" // the server that is started there will say what is wrong
	}
	defer l.Close()
	if _, taken := given.LoadOrStore(l.Addr().String(), true); taken {
		return freeAddress()
	}
	return l.Addr().String()
}
