package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"

	"muster/client"
)

// This file runs Muster as `muster server`, with an operator as the callers' user.

// runMuster runs a muster command and returns its output.
func runMuster(ctx context.Context, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("muster %s: %w: %s%s", args[0], err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// startNodes starts the nodes, each with the extra flags, and enrols the operator.
func (s *servers) startNodes(ctx context.Context, program string, flags ...string) (a access, err error) {
	secret, err := runMuster(ctx, program, "server", "keygen")
	if err != nil {
		return a, err
	}
	secretFile := filepath.Join(s.dir, "secret")
	if err := os.WriteFile(secretFile, []byte(secret), 0o600); err != nil {
		return a, err
	}
	hosts := make([]string, s.members)
	for i := range hosts {
		hosts[i] = freeNodeAddress()
		a.URLs = append(a.URLs, "tls://"+hosts[i])
	}
	members := make([]member, s.members)
	for i := range members {
		monitor := freeAddress()
		members[i] = member{"http://" + monitor + "/readyz", []string{
			program, "server", "--host", hosts[i], "--store", filepath.Join(s.dir, "n"+strconv.Itoa(i)), "--secret-file", secretFile, "--http", monitor, "--dns", "127.0.0.1:0",
		}}
		members[i].command = append(members[i].command, flags...)
		if s.members > 1 {
			members[i].command = append(members[i].command, "--peers", strings.Join(hosts, ","))
		}
	}
	if err := s.startStore(ctx, members); err != nil {
		return a, err
	}
	a.Admin, a.Operator = filepath.Join(s.dir, "n0", "admin.json"), filepath.Join(s.dir, "operator.json")
	var token string
	// A node enrols its admin shortly after it is ready.
	if err := retry(func() (err error) {
		token, err = runMuster(ctx, program, "user", "add", "operator:bench", "--context", a.Admin)
		return err
	}); err != nil {
		return a, err
	}
	_, err = runMuster(ctx, program, "login", token, "--out", a.Operator)
	return a, err
}

// freeNodeAddress returns an unused loopback address whose port for other nodes is unused too.
func freeNodeAddress() string {
	const routePortOffset = 2000
	for {
		address := freeAddress()
		port, _ := strconv.Atoi(address[strings.LastIndex(address, ":")+1:])
		route := "127.0.0.1:" + strconv.Itoa(port+routePortOffset)
		l, err := net.Listen("tcp", route)
		if err != nil {
			continue
		}
		l.Close()
		if _, taken := usedAddresses.LoadOrStore(route, true); !taken {
			return address
		}
	}
}

// connect returns a connection to url for requests, and one that may access JetStream.
func (a access) connect(url string) (requests, direct *nats.Conn, err error) {
	if a.Operator == "" {
		nc, err := nats.Connect(url)
		return nc, nc, err
	}
	onlyURL := func(o *nats.Options) error { o.Servers = []string{url}; return nil }
	// Another node may need a moment to learn of a new user.
	if err := retry(func() (err error) {
		requests, err = client.Connect(a.Operator, onlyURL)
		return err
	}); err != nil {
		return nil, nil, err
	}
	direct, err = client.Connect(a.Admin, onlyURL)
	return requests, direct, err
}
