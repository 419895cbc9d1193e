package acceptance

import (
	"context"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	callcmd "muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/edge"
	"muster/cmd/muster/functions"
	permscmd "muster/cmd/muster/perms"
	registercmd "muster/cmd/muster/register"
	"muster/cmd/muster/serve"
	"muster/cmd/muster/status"
	"muster/cmd/muster/watch"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// inProcessCommands are the commands that can run in fake time.
type inProcessCommands struct {
	Serve    serve.Command       `cmd:""`
	Sled     edge.Sled           `cmd:""`
	Hive     edge.Hive           `cmd:""`
	Status   status.Command      `cmd:""`
	Register registercmd.Command `cmd:""`
	Call     callcmd.Command     `cmd:""`
	Apply    callcmd.Apply       `cmd:""`
	Watch    watch.Command       `cmd:""`
	Perms    permscmd.Command    `cmd:""`
}

// startInProcess runs the command on a goroutine, because a child process cannot follow fake time.
//
// SIGTERM and SIGINT cancel the command's context, as in the real program. SIGKILL first cuts its
// connection for good, so that NATS sees a crash. Other signals need a real process.
func (p *program) startInProcess() {
	args := slices.Clone(p.cmd.Args[1:])
	var line *natstest.Proxy
	if i := slices.Index(args, "--nats"); i >= 0 {
		line = natstest.StartProxy(p.t, args[i+1])
		args[i+1] = line.URL()
	}
	ctx, cancel := context.WithCancel(context.Background())
	killed, kill := context.WithCancel(context.Background())
	p.deliver = func(s syscall.Signal) {
		switch {
		case s == syscall.SIGKILL && line != nil:
			line.Cut()
			kill()
		case s != syscall.SIGTERM && s != syscall.SIGINT:
			p.t.Errorf("muster %s runs in fake time and cannot take the signal %v", args[0], s)
		}
		cancel()
	}
	streams := cli.Streams{In: p.cmd.Stdin, Out: p.cmd.Stdout, Err: p.cmd.Stderr}
	if streams.In == nil {
		streams.In = strings.NewReader("")
	}
	// The commands of all ops are slow to build, so only the function that args name is included.
	named := slices.DeleteFunc(functions.Values(), func(fn spec.Function) bool { return fn.Name != args[0] })
	muster := clitest.Of[inProcessCommands](kong.Vars(functions.Vars()), callcmd.Ops(named))
	go func() {
		defer close(p.exited)
		if p.exitCode = muster(ctx, args, streams); killed.Err() != nil {
			p.exitCode = -1
		}
	}()
}
