// Package cli is the framework that every muster subcommand runs in. It parses the command line
// with kong, sets up the standard streams and the log, and converts errors to exit codes. Start
// with [Run]. A command returns [Exit] to choose its exit code.
//
// The commands are in packages that import cli; cli imports none of them.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/internal/cmdline"
)

// Streams holds a command's standard input, output and error.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// Daemon marks a long-running command, such as `muster serve`. A daemon keeps running when a write
// to its standard output fails, and its writes to standard error never block.
type Daemon interface{ Daemon() }

// Folded is a struct tag key for a command with many subcommands. Run without a subcommand, such a
// command prints its help, which lists them.
const Folded = "folded"

// brokenPipes receives a daemon's SIGPIPE signals until the process exits. It is never read.
var brokenPipes = make(chan os.Signal, 1)

// Run parses args, runs the selected command and returns its exit code. grammar is a pointer to the
// struct that defines the commands for kong, and options are passed on to [kong.New]. Cancelling
// ctx stops the command. If the struct has a method Overview() string, that is the top-level help.
func Run(ctx context.Context, grammar any, args []string, std Streams, options ...kong.Option) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &stdoutWriter{Writer: std.Out, cancel: cancel} // a failed write cancels ctx, except in a daemon
	std.Out, std.Err = out, redactingWriter{std.Err}
	helpExitCode := -1 // set when kong tries to exit after --help or --version
	var logOptions logFlags
	parser, err := kong.New(grammar, append([]kong.Option{
		kong.Name("muster"), kong.Writers(std.Out, std.Err), kong.Exit(func(n int) { helpExitCode = n }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}), kong.Help(printHelp), kong.Embed(&logOptions),
	}, options...)...)
	if err != nil {
		return reportError(err, std)
	}
	args = cmdline.Normalize(parser.Model.Node, args)
	isNamedAndFolded := func(cmd *kong.Node) bool { return cmd.Name == args[0] && cmd.Tag.Has(Folded) }
	if len(args) == 0 || len(args) == 1 && slices.ContainsFunc(parser.Model.Children, isNamedAndFolded) {
		args = append(slices.Clone(args), "--help")
	}
	parsed, err := parser.Parse(args)
	if writeErr := out.exitError(); writeErr != nil { // printing the help or version failed
		return reportError(writeErr, std)
	}
	if helpExitCode >= 0 {
		return helpExitCode
	}
	if err != nil {
		fmt.Fprintf(std.Err, "muster: %s\nSee: %s --help\n", hideArgument(usageText(err), err), commandPath(err))
		return Usage
	}
	// Warn about string flags that were given with an empty value. The tag emptyok marks flags that
	// the supplied systemd units pass empty on purpose.
	for _, p := range parsed.Path {
		if f := p.Flag; f != nil && f.Target.Kind() == reflect.String && f.Target.Len() == 0 && !f.Tag.Has("emptyok") {
			fmt.Fprintf(std.Err, "muster: --%s is empty and is ignored; check for an unset shell variable\n", f.Name)
		}
	}
	_, isDaemon := parsed.Selected().Target.Interface().(Daemon)
	if isDaemon {
		out.isDaemon = true
		// Catching SIGPIPE turns a broken pipe into an ordinary write error. signal.Ignore would do
		// that too, but the daemon's child processes would inherit the ignored signal.
		signal.Notify(brokenPipes, syscall.SIGPIPE)
		log := newAsyncLog(std.Err, logOptions)
		defer log.close()
		std.Err = log
	}
	std.Err = logWriter{std.Err, logOptions}
	parsed.BindTo(ctx, (*context.Context)(nil))
	parsed.Bind(std)
	if err = parsed.Run(); isDaemon {
		err = restartable(err)
	}
	if writeErr := out.exitError(); writeErr != nil && (!isDaemon || err == nil) {
		err = writeErr // report the failed write, not the cancellation that it caused
	}
	return reportError(err, std)
}

// usageText returns the message for a parse error. It keeps kong's "did you mean" suggestion for
// flags but drops it for commands, because a user who follows a wrong suggestion could start a
// daemon by accident.
func usageText(err error) string {
	text, suggestion, _ := strings.Cut(err.Error(), ", did you mean ")
	if flag := strings.TrimPrefix(suggestion, "one of "); strings.HasPrefix(flag, `"-`) {
		return err.Error()
	}
	return text
}

// printHelp adjusts kong's model and prints the help of the selected command. If that command has a
// default subcommand, which runs when no subcommand is named, the help includes the subcommand's
// flags.
func printHelp(o kong.HelpOptions, ctx *kong.Context) error {
	if g, ok := ctx.Model.Target.Interface().(interface{ Overview() string }); ok && ctx.Selected() == nil {
		_, err := io.WriteString(ctx.Stdout, g.Overview())
		return err
	}
	if cmd := ctx.Selected(); cmd != nil && cmd.DefaultCmd != nil {
		defaultCmd := *cmd.DefaultCmd
		cmd.Flags = append(slices.Clone(cmd.Flags), defaultCmd.Flags...)
		cmd.Detail = defaultCmd.Detail
	}
	for _, f := range ctx.Model.Flags {
		f.Hidden = !Offered(f, ctx.Selected())
	}
	return kong.DefaultHelpPrinter(o, ctx)
}

// Offered reports whether help and shell completion should show flag f for cmd, which is nil for
// the top level. Every command accepts the log flags, but they are shown only at the top level and
// for daemons.
func Offered(f *kong.Flag, cmd *kong.Node) bool {
	if f.Group == nil || f.Group.Key != logGroup || cmd == nil {
		return !f.Hidden
	}
	_, isDaemon := cmp.Or(cmd.DefaultCmd, cmd).Target.Interface().(Daemon)
	return isDaemon
}

// commandPath returns the full name of the command that a parse error is about, such as "muster
// declare set".
func commandPath(err error) string {
	if e, ok := errors.AsType[*kong.ParseError](err); ok && e.Context != nil {
		if cmd := e.Context.Selected(); cmd != nil {
			if cmd.Hidden { // a hidden default subcommand, which users run by its parent's name
				cmd = cmd.Parent
			}
			return cmd.FullPath()
		}
	}
	return "muster"
}
