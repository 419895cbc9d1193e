package natstest

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats-server/v2/server"
)

// This file runs nats-server as a child process, for tests that need a release other than the one
// compiled into the test binary.

// stopTimeout is how long a server process may take to exit after a signal before it is killed.
const stopTimeout = 20 * time.Second

// serverProcess is a nats-server that runs as a child process of the test.
type serverProcess struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed when the process has exited
}

// startProcess builds the given nats-server release, starts it with the options o, and waits until
// it accepts connections. The server's errors are recorded in log.
func startProcess(release string, o *server.Options, log *serverLog) (*serverProcess, error) {
	binary, err := buildServer(release)
	if err != nil {
		return nil, err
	}
	conf, err := marshalConfig(o)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(o.StoreDir, "server.conf")
	if err := os.WriteFile(file, conf, 0o600); err != nil {
		return nil, fmt.Errorf("write the server configuration: %w", err)
	}
	p := &serverProcess{cmd: exec.Command(binary, "-c", file), exited: make(chan struct{})}
	stderr := &logWriter{log: log}
	p.cmd.Stderr = stderr
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the server process: %w", err)
	}
	go func() {
		_ = p.cmd.Wait() // the log and ProcessState record why it exited
		close(p.exited)
	}()
	for deadline := time.Now().Add(startTimeout); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		select {
		case <-p.exited:
			if log.fatalErr() == nil {
				log.Fatalf("the server process exited: %s", p.cmd.ProcessState)
			}
			return nil, log.fatalErr()
		default:
		}
		if acceptsConnections(address(o.Port)) {
			return p, nil
		}
	}
	p.stop(syscall.SIGKILL)
	return nil, fmt.Errorf("not ready after %v", startTimeout)
}

// acceptsConnections reports whether a NATS server at address sends its INFO greeting.
func acceptsConnections(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return false
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
		return false
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	return err == nil && strings.HasPrefix(line, "INFO ")
}

// stop sends sig and waits until the process has exited, killing it after stopTimeout.
func (p *serverProcess) stop(sig syscall.Signal) {
	_ = p.cmd.Process.Signal(sig) // the process may have exited already
	select {
	case <-p.exited:
	case <-time.After(stopTimeout):
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}

// marshalConfig converts o to a nats-server configuration file in JSON syntax. It supports only
// some options, and returns an error for any other, so that a test never relies on an option that
// was silently ignored.
func marshalConfig(o *server.Options) ([]byte, error) {
	unhandled := *o // each handled field is zeroed; any field left over is unsupported
	conf := map[string]any{
		"server_name": o.ServerName, "listen": address(o.Port), "logtime": false,
	}
	unhandled.ServerName, unhandled.Host, unhandled.Port, unhandled.StoreDir, unhandled.ClientAdvertise = "", "", 0, "", ""
	unhandled.NoLog, unhandled.NoSigs, unhandled.Debug, unhandled.Trace = false, false, false, false
	if o.JetStream {
		js := map[string]any{"store_dir": o.StoreDir}
		if o.JetStreamMaxStore > 0 {
			js["max_file_store"] = o.JetStreamMaxStore
		}
		conf["jetstream"] = js
		unhandled.JetStream, unhandled.JetStreamMaxStore = false, 0
	}
	if o.PingInterval > 0 {
		conf["ping_interval"], unhandled.PingInterval = o.PingInterval.String(), 0
	}
	if o.MaxPingsOut > 0 {
		conf["ping_max"], unhandled.MaxPingsOut = o.MaxPingsOut, 0
	}
	if o.MaxPayload > 0 {
		conf["max_payload"], unhandled.MaxPayload = o.MaxPayload, 0
	}
	if len(o.Users) > 0 {
		var users []map[string]any
		for _, u := range o.Users {
			if !reflect.DeepEqual(*u, server.User{Username: u.Username, Password: u.Password, Permissions: u.Permissions}) {
				return nil, fmt.Errorf("user %s: only Username, Password and Permissions are supported for a server process", u.Username)
			}
			users = append(users, map[string]any{"user": u.Username, "password": u.Password, "permissions": permissionsConfig(u.Permissions)})
		}
		conf["authorization"], unhandled.Users = map[string]any{"users": users}, nil
	}
	if o.NoAuthUser != "" {
		conf["no_auth_user"], unhandled.NoAuthUser = o.NoAuthUser, ""
	}
	if !reflect.DeepEqual(unhandled, server.Options{}) {
		return nil, errors.New("a server option is not supported for a server process; add it to marshalConfig in natstest/process.go")
	}
	return json.Marshal(conf)
}

// permissionsConfig converts a user's permissions to their configuration file form. A nil p yields
// an empty map, which allows everything.
func permissionsConfig(p *server.Permissions) map[string]any {
	out := map[string]any{}
	if p == nil {
		return out
	}
	for name, s := range map[string]*server.SubjectPermission{"publish": p.Publish, "subscribe": p.Subscribe} {
		if s == nil {
			continue
		}
		subjects := map[string]any{}
		if s.Allow != nil {
			subjects["allow"] = s.Allow
		}
		if s.Deny != nil {
			subjects["deny"] = s.Deny
		}
		out[name] = subjects
	}
	if r := p.Response; r != nil {
		out["allow_responses"] = map[string]any{"max": r.MaxMsgs, "expires": r.Expires.String()}
	}
	return out
}

// logWriter receives the standard error of a server process. It records each line in log.
type logWriter struct {
	log         *serverLog
	mu          sync.Mutex
	partialLine string // output after the last newline
}

func (l *logWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partialLine += string(b)
	for {
		line, rest, complete := strings.Cut(l.partialLine, "\n")
		if !complete {
			return len(b), nil
		}
		l.partialLine = rest
		switch {
		case strings.Contains(line, "[FTL]"), strings.HasPrefix(line, "nats-server: "):
			var cause error
			if strings.Contains(line, syscall.EADDRINUSE.Error()) {
				cause = syscall.EADDRINUSE // Node.Up retries the start if the log shows that the address is in use
			}
			l.log.Fatalf("%s (%v)", line, cause)
		default:
			l.log.add(line)
		}
	}
}
