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
	permscmd "muster/cmd/muster/perms"
	registercmd "muster/cmd/muster/register"
	"muster/cmd/muster/serve"
	"muster/cmd/muster/status"
	"muster/cmd/muster/watch"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// inProcessCommands is the command line grammar of the muster commands that can run inside the test
// process. Tests in fake time (see natstest.FakeTime) use it instead of the built binary.
type inProcessCommands struct {
	Serve    serve.Command       `cmd:""`
	Server   serve.Server        `cmd:""`
	Sled     edge.Sled           `cmd:""`
	Hive     edge.Hive           `cmd:""`
	Status   status.Command      `cmd:""`
	Register registercmd.Command `cmd:""`
	Call     callcmd.Command     `cmd:""`
	Apply    callcmd.Apply       `cmd:""`
	Watch    watch.Command       `cmd:""`
	Perms    permscmd.Command    `cmd:""`
}

// startInProcess runs the command on a goroutine, because a child process cannot use the fake
// clock.
//
// SIGTERM and SIGINT cancel the command's context, as in the real program. SIGKILL first cuts its
// NATS connection permanently, so that the server sees a crash. Other signals need a real process.
func (p *program) startInProcess() {
	args := slices.Clone(p.cmd.Args[1:])
	var proxy *natstest.Proxy
	if i := slices.Index(args, "--nats"); i >= 0 {
		proxy = natstest.StartProxy(p.t, args[i+1])
		args[i+1] = proxy.URL()
	}
	ctx, cancel := context.WithCancel(context.Background())
	killed, kill := context.WithCancel(context.Background())
	p.sendSignal = func(s syscall.Signal) {
		switch {
		case s == syscall.SIGKILL && proxy != nil:
			proxy.Cut()
			kill()
		case s != syscall.SIGTERM && s != syscall.SIGINT:
			p.t.Errorf("muster %s runs in fake time and cannot receive the signal %v", args[0], s)
		}
		cancel()
	}
	streams := cli.Streams{In: p.cmd.Stdin, Out: p.cmd.Stdout, Err: p.cmd.Stderr}
	if streams.In == nil {
		streams.In = strings.NewReader("")
	}
	// Muster generates a subcommand for each op of each function (such as `declare set`). That is
	// slow, so only the function named by the first argument is included.
	named := slices.DeleteFunc(builtin.Values(), func(fn spec.Function) bool { return fn.Name != args[0] })
	muster := clitest.Of[inProcessCommands](kong.Vars(builtin.Vars()), callcmd.Ops(named))
	go func() {
		defer close(p.exited)
		if p.exitCode = muster(ctx, args, streams); killed.Err() != nil {
			p.exitCode = -1
		}
	}()
}
