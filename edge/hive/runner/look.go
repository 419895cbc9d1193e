package runner

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"syscall"

	"muster/edge/hook"
	"muster/wire"
)

// Look tells whether an agent is in the state that it was brought to, as [hook.Check] does.
func (r *Runner) Look(ctx context.Context, name string, state wire.State) error {
	a := r.agent(name)
	s, p := a.session.Load(), a.program.Load()
	first, err := stat{}, errGone
	if s != nil {
		first, err = s.first.now()
	}
	switch gone := errors.Is(err, errGone); {
	case gone && state == wire.Up:
		return hook.No("its process has ended")
	case gone:
		return nil
	case err != nil:
		return err
	case state == wire.Paused && !s.any(awake):
		return nil
	case state != wire.Up:
		return hook.No("its process runs")
	case first.frozen:
		return hook.No("its process is frozen")
	case p.check.HTTP != "":
		return get(ctx, p.check.HTTP)
	case p.check.Command != nil:
		dir, env := r.place(name, *p)
		return hook.Check(ctx, hook.Command{Line: shellLine(p.check.Command), Dir: dir, Env: env, Alone: true, Owner: r.id})
	}
	return nil
}

// shellLine is the line that has sh become a command, whatever is in its words.
func shellLine(command []string) string {
	line := "exec"
	for _, word := range command {
		line += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return line
}

// web asks the agent itself: no proxy, no redirect, and a new connection each time, since an old one says nothing of who comes next.
var web = http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func get(ctx context.Context, address string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	reply, err := web.Do(request)
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err // without the address, which may hold a token
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno // without our port, which would be news each time
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return hook.No(err.Error())
	} else if err != nil {
		return errors.New(oneLine([]byte(err.Error())))
	}
	reply.Body.Close()
	if reply.StatusCode/100 != 2 {
		return hook.No(fmt.Sprint("HTTP status ", reply.StatusCode))
	}
	return nil
}
