package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"muster/edge/hive/internal/lines"
	"muster/edge/hook"
	"muster/edge/internal/process"
	"muster/internal/httpcheck"
	"muster/wire"
)

// Check runs a health check: it verifies that the processes of the named agent are in the given
// state and, if that state is up, runs the check from the agent's config with that
// check's timeout. An agent without a process passes for every state except up. Check returns nil
// if the check passed, a [hook.CheckFailure] if it failed, and any other error if it was
// inconclusive.
func (r *Runner) Check(ctx context.Context, name string, state wire.State) error {
	a := r.find(name)
	current, p := a.current.Load(), a.program.Load() // the current run and the parsed config; either may be nil
	leader, err := process.Stat{}, process.ErrGone   // leader is the agent's main process
	if current != nil {
		leader, err = current.LeaderStat()
	}
	switch gone := errors.Is(err, process.ErrGone); {
	case gone && state == wire.Up:
		return hook.CheckFailure("the process has exited")
	case gone:
		return nil
	case err != nil:
		return err
	case state == wire.Paused && current.Frozen():
		return nil
	case state != wire.Up:
		return hook.CheckFailure("the process is running")
	case leader.Stopped || current.Cgroup.Frozen(): // by a stop signal, or by the cgroup freezer
		return hook.CheckFailure("the process is frozen")
	case p != nil && p.Check.IsSet():
		err := r.runConfiguredCheck(ctx, name, *p)
		if ctx.Err() == nil {
			current.failing.Store(err != nil)
		}
		return err
	}
	return nil
}

// defaultCheckTimeout applies to a config without check.timeout.
const defaultCheckTimeout = 10 * time.Second

// runConfiguredCheck runs the health check from the config. Its results are those of [Runner.Check].
// If the config sets check.strict, inconclusive results such as timeouts count as failures, unless
// ctx is done or the runner was out of resources.
func (r *Runner) runConfiguredCheck(ctx context.Context, name string, p program) (err error) {
	timeout := cmp.Or(p.Check.Timeout, defaultCheckTimeout)
	checkCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request := "" // describes an HTTP or TCP check in errors
	if p.Check.HTTP != "" {
		target := p.checkURL(r.address())
		err, request = checkHTTP(checkCtx, target), " (GET "+displayURL(target)+")"
	} else if p.Check.TCP != "" {
		target := p.checkAddress(r.address())
		err, request = checkTCP(checkCtx, target), " (connect to "+lines.One([]byte(target))+")"
	} else {
		err = r.checkCommand(checkCtx, name, p)
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case checkCtx.Err() != nil:
		err = fmt.Errorf("timed out after %v", timeout)
	}
	if _, failed := errors.AsType[hook.CheckFailure](err); failed || p.Check.Strict && !outOfResources(err) {
		return hook.CheckFailure(err.Error() + request)
	}
	return fmt.Errorf("%w%s", err, request)
}

// displayURL returns a check's URL without the user and query, which may hold credentials.
func displayURL(target string) string {
	u, err := url.Parse(target)
	if err != nil {
		return "an invalid URL"
	}
	if u.Hostname() == "" {
		u.Host = "localhost" + u.Host
	}
	return lines.One([]byte((&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()))
}

// checkCommand runs the check's command. Its error quotes the command's output, without secrets.
func (r *Runner) checkCommand(ctx context.Context, name string, p program) error {
	dir, env, err := r.dirAndEnv(name, p)
	if err != nil {
		return err
	}
	err = hook.Check(ctx, hook.Command{Line: shellLine(p.Check.Command), Dir: dir, Env: env, Alone: true, Owner: r.owner})
	if err == nil || !p.HasAssets() {
		return err
	}
	text := string(r.Assets(name).Redact([]byte(err.Error())))
	if _, failed := errors.AsType[hook.CheckFailure](err); failed {
		return hook.CheckFailure(text)
	} else if text != err.Error() {
		return errors.New(text)
	}
	return err
}

// outOfResources reports whether the runner itself lacked the resources to run a check. Even in
// strict mode, that is no reason to restart agents.
func outOfResources(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN}, errno)
}

// checkURL returns the URL of the HTTP check. If both that URL and the address at which the agent
// is registered as a service lack a host, as in http://:8080/ and :8080, checkURL inserts
// hiveAddress, this host's advertised address. Any other URL is returned unchanged; without a host,
// it refers to localhost.
func (p program) checkURL(hiveAddress string) string {
	u, err := url.Parse(p.Check.HTTP)
	if err != nil || u.Hostname() != "" || !strings.HasPrefix(p.Service.Address, ":") {
		return p.Check.HTTP
	}
	u.Host = net.JoinHostPort(hiveAddress, u.Port())
	return u.String()
}

// checkAddress is like checkURL, for the TCP check.
func (p program) checkAddress(hiveAddress string) string {
	port, lacksHost := strings.CutPrefix(p.Check.TCP, ":")
	if !lacksHost {
		return p.Check.TCP
	} else if !strings.HasPrefix(p.Service.Address, ":") {
		hiveAddress = ""
	}
	return net.JoinHostPort(cmp.Or(hiveAddress, "localhost"), port)
}

// checkTCP passes if a connection is accepted.
func checkTCP(ctx context.Context, target string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return classifyNetworkError(err)
	}
	_ = conn.Close() // nothing was sent
	return nil
}

// shellLine quotes a command and its arguments as a shell line that executes them unchanged.
func shellLine(command []string) string {
	line := "exec"
	for _, word := range command {
		line += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return line
}

// checkHTTP passes on a 2xx status, and fails on any other.
func checkHTTP(ctx context.Context, target string) error {
	status, err := httpcheck.Status(ctx, target)
	if err != nil {
		return classifyNetworkError(err)
	} else if status/100 != 2 {
		return hook.CheckFailure(fmt.Sprint("HTTP status ", status))
	}
	return nil
}

// classifyNetworkError makes a refused connection a failure. Other errors are inconclusive.
func classifyNetworkError(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno // drop the local port, which would make each error look like a new one
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return hook.CheckFailure(err.Error())
	} else if outOfResources(err) {
		return err
	}
	return errors.New(lines.One([]byte(err.Error())))
}
