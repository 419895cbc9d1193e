package acceptance

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/testing/checkout"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestServicesDocument_PythonAndDig(t *testing.T) {
	tier.Needs(t, "python3", "dig")
	t.Parallel()
	url := natstest.StartOne(t).URL() // the example knows one address
	_, port, _ := net.SplitHostPort(string(serveProcess(t, url, "resolve", "--dns", "127.0.0.1:0").nameserver()))
	startBackendProgram(t, url, "python3", "-c", servicesBlock(t, "import json", "4222", url[strings.LastIndexByte(url, ':')+1:]))
	if got := runDocCommand(t, servicesBlock(t, "dig ", "8053", port), url); got != "0 1 8080 w1.web.muster.\n" {
		t.Errorf("dig prints %q", got)
	}
}

// This test needs git. The git host is a directory with this repository's commits.
func TestServicesDocument_ImportFromGit(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	dir := t.TempDir()
	program := servicesBlock(t, "package main")
	const register = `client.Register(ctx, nc, "web", "w1", "10.0.0.5:8080")`
	for name, text := range map[string]string{
		"register": program,
		"bare":     strings.NewReplacer(register, "nc.FlushWithContext(ctx)", `"muster/client"`, "").Replace(program),
		"all": strings.Replace(program, "if err := client.R",
			`log.Print(client.Watch(ctx, nc, "db")); log.Print(client.Declare(nc).View(ctx, "h1")); if err := client.R`, 1),
	} {
		if err := os.MkdirAll(filepath.Join(dir, "app", name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "app", name, "main.go"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("sh", "-ec", `git init -q --bare -b main "$0/ops/muster.git"; git push -q "$0/ops/muster.git" HEAD:refs/heads/main
		cd "$0/app"; go mod init app
		`+servicesBlock(t, "go mod edit")+`go build -o "$0" ./...`, dir)
	build.Dir = checkout.Root()
	build.Env = append(os.Environ(), "GIT_ALLOW_PROTOCOL=file:https", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+dir+"/.insteadOf",
		"GIT_CONFIG_VALUE_0=https://git.example.com/")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	url := natstest.Start(t).URL()
	startResolve(t, url, "resolve")
	startBackendProgram(t, url, filepath.Join(dir, "register"))()
	size := func(name string) int64 {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return info.Size()
	}
	for _, name := range []string{"register", "all"} {
		more := size(name) - size("bare")
		if t.Logf("%s: %d bytes more than with nats.go alone", name, more); more > 2e6 {
			t.Errorf("%s: more than 2 MB", name)
		}
	}
}
