package runner

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"muster/edge/hook"
	"muster/wire"
)

// Look tells whether an agent is in the state that it was brought to, as [hook.Check] does.
// It applies the check's timeout itself.
func (r *Runner) Look(ctx context.Context, name string, state wire.State) error {
	a := r.find(name)
	s, p := a.session.Load(), a.program.Load()
	first, err := stat{}, errGone
	if s != nil {
		first, err = s.leader()
	}
	switch gone := errors.Is(err, errGone); {
	case gone && state == wire.Up:
		return hook.No("its process has ended")
	case gone:
		return nil
	case err != nil:
		return err
	case state == wire.Paused && s.frozen():
		return nil
	case state != wire.Up:
		return hook.No("its process runs")
	case first.frozen || s.cgroup.frozen():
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
	status, err := statusOf(ctx, address)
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

// statusOf asks the agent itself: no proxy, no redirect, and a new connection each time, since an old one says nothing of who comes next.
// An [http.Client] would spend three goroutines on that.
func statusOf(ctx context.Context, address string) (int, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return 0, err
	}
	to, dialer := request.URL, net.Dialer{KeepAlive: -1}
	if request.Close = true; to.User != nil {
		password, _ := to.User.Password()
		request.SetBasicAuth(to.User.Username(), password)
	}
	line, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(to.Hostname(), cmp.Or(to.Port(), to.Scheme)))
	if err != nil {
		return 0, err
	}
	defer line.Close()
	defer context.AfterFunc(ctx, func() { line.Close() })()
	conn := line
	if to.Scheme == "https" {
		conn = tls.Client(line, &tls.Config{ServerName: to.Hostname()})
	}
	if err := request.Write(conn); err != nil {
		return 0, err
	}
	for replies := bufio.NewReader(io.LimitReader(conn, replyMax)); ; {
		reply, err := http.ReadResponse(replies, request)
		if err != nil {
			return 0, err
		}
		if reply.StatusCode >= http.StatusOK {
			_ = line.SetDeadline(time.Now().Add(100 * time.Millisecond)) // servers complain of a caller who leaves before the body
			_, _ = io.Copy(io.Discard, reply.Body)
			reply.Body.Close()
			return reply.StatusCode, nil
		}
	}
}

// replyMax is how much of a reply is read, in bytes.
const replyMax = 64 << 10
