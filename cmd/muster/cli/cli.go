// Package cli is how a command of the program lives: what it reads and writes, how its line is read, and the code that it ends
// with. Start with [Run], which runs one command of a grammar; a command returns [Exit] to end with a code of its own.
//
// The commands are in rooms that import this one. It knows none of them.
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

// Streams are what a command reads and writes.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// Daemon is a command that others rely on for as long as it runs.
type Daemon interface{ Daemon() }

// Folded is the tag of a command whose subcommands are too many for the program's own help, and are listed in its own.
const Folded = "folded"

// brokenPipes receives SIGPIPE for the rest of the process. Nothing reads it.
var brokenPipes = make(chan os.Signal, 1)

// Run runs the command of a grammar that args say, until it is done or ctx asks it to stop, and returns its exit code. The options
// are what the grammar takes besides.
func Run(ctx context.Context, grammar any, args []string, std Streams, options ...kong.Option) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &printer{Writer: std.Out, stop: cancel}
	std.Out, std.Err = out, veil{std.Err}
	code := -1
	var logs logging
	parser, err := kong.New(grammar, append([]kong.Option{
		kong.Name("muster"), kong.Writers(std.Out, std.Err), kong.Exit(func(n int) { code = n }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}), kong.Help(help), kong.Embed(&logs),
	}, options...)...)
	if err != nil {
		return ended(err, std)
	}
	args = cmdline.Normalize(parser.Model.Node, args)
	folded := func(cmd *kong.Node) bool { return cmd.Name == args[0] && cmd.Tag.Has(Folded) }
	if len(args) == 0 || len(args) == 1 && slices.ContainsFunc(parser.Model.Children, folded) {
		args = append(slices.Clone(args), "--help")
	}
	k, err := parser.Parse(args)
	if lost := out.lost(); lost != nil { // of --help
		return ended(lost, std)
	}
	if code >= 0 { // --help
		return code
	}
	if err != nil {
		fmt.Fprintf(std.Err, "muster: %s\nSee: %s --help\n", usageText(err), commandOf(err))
		return Usage
	}
	for _, p := range k.Path {
		if f := p.Flag; f != nil && f.Target.Kind() == reflect.String && f.Target.Len() == 0 {
			fmt.Fprintf(std.Err, "muster: --%s is empty, as of a variable that is not set; it counts as not given\n", f.Name)
		}
	}
	_, stays := k.Selected().Target.Interface().(Daemon)
	if stays {
		out.stays = true
		// Caught, a broken pipe is an error like others. Ignored, it would be ignored by all commands that a daemon runs.
		signal.Notify(brokenPipes, syscall.SIGPIPE)
		log := newLogbook(std.Err, logs)
		defer log.end()
		std.Err = log
	}
	std.Err = logged{std.Err, logs}
	k.BindTo(ctx, (*context.Context)(nil))
	k.Bind(std)
	err = k.Run()
	if lost := out.lost(); lost != nil && (!stays || err == nil) {
		err = lost // and not what came of it
	}
	return ended(err, std)
}

// usageText is what is wrong with the arguments. A command that was perhaps meant is not named: it may start something.
func usageText(err error) string {
	text, meant, _ := strings.Cut(err.Error(), ", did you mean ")
	if flag := strings.TrimPrefix(meant, "one of "); strings.HasPrefix(flag, `"-`) {
		return err.Error()
	}
	return text
}

// help prints a command's help. One that runs alone although it has subcommands shows the flags of that, too.
func help(o kong.HelpOptions, ctx *kong.Context) error {
	if cmd := ctx.Selected(); cmd != nil && cmd.DefaultCmd != nil {
		alone := *cmd.DefaultCmd
		cmd.Flags = append(slices.Clone(cmd.Flags), alone.Flags...)
		cmd.Detail = alone.Detail
	}
	if ctx.Selected() == nil {
		for _, cmd := range ctx.Model.Children {
			if cmd.Tag.Has(Folded) {
				cmd.Children = nil
			}
			if cmd.DefaultCmd != nil { // only the subcommands would be listed
				cmd.DefaultCmd.Name, cmd.DefaultCmd.Help, cmd.DefaultCmd.Hidden = "", cmd.Help, false
			}
		}
	}
	for _, f := range ctx.Model.Flags {
		f.Hidden = !Offered(f, ctx.Selected())
	}
	return kong.DefaultHelpPrinter(o, ctx)
}

// Offered tells whether a flag that a command takes is worth showing there. cmd is nil for the program itself.
func Offered(f *kong.Flag, cmd *kong.Node) bool {
	if f.Group == nil || f.Group.Key != logGroup || cmd == nil {
		return !f.Hidden
	}
	_, logs := cmp.Or(cmd.DefaultCmd, cmd).Target.Interface().(Daemon)
	return logs
}

// commandOf is the command that a usage error belongs to.
func commandOf(err error) string {
	if e, ok := errors.AsType[*kong.ParseError](err); ok && e.Context != nil {
		if cmd := e.Context.Selected(); cmd != nil {
			if cmd.Hidden { // it is what its parent alone does
				cmd = cmd.Parent
			}
			return cmd.FullPath()
		}
	}
	return "muster"
}
