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

	"muster/edge/hook"
	"muster/edge/internal/process"
	"muster/internal/httpcheck"
	"muster/wire"
)

// Look tells whether an agent is in the state that it was brought to, as [hook.Check] does.
// It applies the check's timeout itself.
func (r *Runner) Look(ctx context.Context, name string, state wire.State) error {
	a := r.find(name)
	s, p := a.session.Load(), a.program.Load()
	first, err := process.Stat{}, process.ErrGone
	if s != nil {
		first, err = s.LeaderStat()
	}
	switch gone := errors.Is(err, process.ErrGone); {
	case gone && state == wire.Up:
		return hook.No("its process has ended")
	case gone:
		return nil
	case err != nil:
		return err
	case state == wire.Paused && s.Frozen():
		return nil
	case state != wire.Up:
		return hook.No("its process runs")
	case first.Stopped || s.Cgroup.Frozen():
		return hook.No("its process is frozen")
	case p != nil && (p.Check.HTTP != "" || p.Check.Command != nil):
		return r.check(ctx, name, *p)
	}
	return nil
}

// defaultCheckTimeout applies to a config without check.timeout.
const defaultCheckTimeout = 10 * time.Second

// check runs the config's health check. It returns nil if the check passed, a [hook.No] if it
// failed, and any other error if it was inconclusive.
func (r *Runner) check(ctx context.Context, name string, p program) (err error) {
	timeout := cmp.Or(p.Check.Timeout, defaultCheckTimeout)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if p.Check.HTTP != "" {
		err = get(limited, p.checkURL(r.address()))
	} else {
		dir, env := r.place(name, p)
		err = hook.Check(limited, hook.Command{Line: shellLine(p.Check.Command), Dir: dir, Env: env, Alone: true, Owner: r.id})
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		err = fmt.Errorf("no answer within %v", timeout)
	}
	if p.Check.Strict && !outOfResources(err) {
		return hook.No(err.Error())
	}
	return err
}

// outOfResources reports whether the hive could not run a check at all. Even in strict mode that is
// no reason to restart agents.
func outOfResources(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN}, errno)
}

// checkURL returns the URL of the HTTP check. One without a host, such as http://:8080/, refers to
// the hive's address if the service's address does, and otherwise to localhost.
func (p program) checkURL(hive string) string {
	u, err := url.Parse(p.Check.HTTP)
	if err != nil || u.Hostname() != "" || !strings.HasPrefix(p.Service.Address, ":") {
		return p.Check.HTTP
	}
	u.Host = net.JoinHostPort(hive, u.Port())
	return u.String()
}

// shellLine is the line that has sh become a command, whatever is in its words.
func shellLine(command []string) string {
	line := "exec"
	for _, word := range command {
		line += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return line
}

func get(ctx context.Context, address string) error {
	status, err := httpcheck.Status(ctx, address)
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno // without our port, which would be news each time
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return hook.No(err.Error())
	} else if outOfResources(err) {
		return err
	} else if err != nil {
		return errors.New(oneLine([]byte(err.Error())))
	}
	if status/100 != 2 {
		return hook.No(fmt.Sprint("HTTP status ", status))
	}
	return nil
}
