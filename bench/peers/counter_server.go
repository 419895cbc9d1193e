package main

import (
	"context"
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// This file starts the counter on Muster and on workerd.

//go:embed counter
var counterFiles embed.FS

// workerdPackage is the npm package with Cloudflare's build of workerd.
const (
	workerdPackage = "@cloudflare/workerd-linux-64"
	workerdVersion = "1.20261211.1"
)

func canInstallWorkerd() bool {
	return runtime.GOOS == "linux" && runtime.GOARCH == "amd64" && checkExecutable("npm") == nil
}

// installWorkerd installs workerd below dir, and returns the path of its binary.
func installWorkerd(ctx context.Context, dir string) (string, error) {
	npm := exec.CommandContext(ctx, "npm", "install", "--prefix", dir, "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", workerdPackage+"@"+workerdVersion)
	if out, err := npm.CombinedOutput(); err != nil {
		return "", fmt.Errorf("install workerd with npm (or name a binary with --workerd): %w\n%s", err, out)
	}
	return filepath.Join(dir, "node_modules", workerdPackage, "bin", "workerd"), nil
}

// startWorkerd starts workerd with the counter. It syncs every write before it responds.
func (s *servers) startWorkerd(ctx context.Context, program string) (access, error) {
	if err := os.CopyFS(s.dir, counterFiles); err != nil {
		return access{}, err
	}
	address := freeAddress()
	a := access{Ingress: "http://" + address}
	return a, s.startStore(ctx, []member{{a.Ingress + "/ready", []string{
		program, "serve", filepath.Join(s.dir, "counter", "workerd.capnp"), "--socket-addr", "http=" + address, "--directory-path", "data=" + s.dir,
	}}})
}

// startMusterCounter starts one node with an ingress, deploys the counter, and adds a caller for it.
func (s *servers) startMusterCounter(ctx context.Context, program string) (access, error) {
	if err := os.CopyFS(s.dir, counterFiles); err != nil {
		return access{}, err
	}
	address := freeAddress()
	a, err := s.startNodes(ctx, program, "--ingress", address)
	if err != nil {
		return a, err
	}
	if _, err := runMuster(ctx, program, "function", "deploy", filepath.Join(s.dir, "counter", "muster.js"), "--context", a.Admin); err != nil {
		return a, err
	}
	a.Ingress = "http://" + address
	a.Token, err = runMuster(ctx, program, "user", "add", "caller:counter", "--bearer", "--context", a.Admin)
	return a, err
}
