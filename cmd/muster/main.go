// Command muster is Muster's one program: functions on a NATS, and the tools to use them.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/bench"
	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/edge"
	"muster/cmd/muster/functions"
	"muster/cmd/muster/manual"
	"muster/cmd/muster/perms"
	"muster/cmd/muster/register"
	"muster/cmd/muster/serve"
	"muster/cmd/muster/status"
	"muster/cmd/muster/watch"
)

type commands struct {
	Up       serve.Up         `cmd:"" help:"Run everything on this machine: a NATS server, all functions, demo sleds and hives."`
	Serve    serve.Command    `cmd:"" help:"Run functions on an existing NATS."`
	Sled     edge.Sled        `cmd:"" help:"Run on a sled: its part in the rack's trust quorum, its start and its network."`
	Hive     edge.Hive        `cmd:"" help:"Run on a hive: carry out its declaration and report."`
	Status   status.Command   `cmd:"" help:"Show on one screen what is wrong in the fleet."`
	Register register.Command `cmd:"" help:"Keep a program registered as a backend of a service."`
	Call     call.Command     `cmd:"" help:"Send one request and print the reply."`
	Apply    call.Apply       `cmd:"" help:"Declare what a folder of YAML and JSON files says."`
	Watch    watch.Command    `cmd:"" help:"Show progress as it happens."`
	Dead     dead             `cmd:"" help:"List, show and replay triggers that failed for good."`
	AsyncAPI asyncapi         `cmd:"" name:"asyncapi" help:"Print the AsyncAPI document of all subjects."`
	Perms    perms.Command    `cmd:"" help:"Print or make NATS users with exact permissions."`
	Topology topology         `cmd:"" help:"Print the buckets and streams that Muster keeps, as files for nats stream add."`
	Certs    perms.Certs      `cmd:"" help:"Make a certificate authority and a server certificate for NATS."`
	Bench    bench.Command    `cmd:"" help:"Measure the functions beside what NATS itself does."`

	Completion manual.Completion `cmd:"" help:"Print the script that completes commands and names in a shell."`
	Man        manual.Man        `cmd:"" help:"Print the manual page."`
}

func main() {
	if isFirst(os.Args) {
		os.Exit(runFirst(os.Args))
	}
	if cli.CommandName(os.Args[1:]) == "serve" { // here and not in the command, since it is the process's
		serve.ShareCores()
	}
	os.Exit(run(os.Args[1:], cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
}

func run(args []string, std cli.Streams) int {
	// A terminal that closes asks to stop, however often it says so. nohup asks not to.
	ctx := context.Background()
	if !signal.Ignored(syscall.SIGHUP) {
		hup, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
		ctx = hup
	}
	// So does the first of these; a second one ends the program at once.
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	return command(ctx, args, std)
}

// command runs what args say, until it is done or ctx asks it to stop.
func command(ctx context.Context, args []string, std cli.Streams) int {
	var grammar struct {
		commands
		Complete manual.Complete `cmd:"" name:"__complete" hidden:""`
		Version  cli.Version     `help:"Print which build this is, and which NATS it needs."`
	}
	fns := functions.Values()
	if name := cli.CommandName(args); name == "status" || name == "call" { // making the commands of all ops would be half of their work
		fns = nil
	}
	return cli.Run(ctx, &grammar, args, std, kong.Vars(functions.Vars()), call.Ops(fns),
		kong.Description("A control plane for a fleet, made of stateless functions on NATS. To see it work: muster up.\n\n"+cli.Codes))
}
