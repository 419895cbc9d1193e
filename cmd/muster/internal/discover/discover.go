// Package discover gets the descriptions of custom functions from their running replicas, for
// commands and for AsyncAPI. Start with [Command].
//
// A custom function is not trusted, so nothing in its description may reach the terminal or the
// command-line parser unchecked.
package discover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/internal/custom"
	"muster/internal/resend"
	"muster/internal/server/role"
	"muster/internal/server/users"
	"muster/runtime/ask"
	"muster/runtime/spec"
	"muster/wire"
)

const requestTimeout = 4 * time.Second

// Command returns the function that a command line names. The parser needs that description first,
// so Command picks the connection flags out of args itself.
func Command(ctx context.Context, name string, args []string) (spec.Function, error) {
	unknown := "unexpected argument " + name + ": it is not a command"
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := connectionFlags(args).DialToAsk(nats.Name(users.CallConnection), nats.Timeout(2*time.Second), cancelOnDenial)
	if err != nil {
		failure, _ := errors.AsType[*cli.Ended](connection.DialFailed(err))
		err = fmt.Errorf("%s. If it is a function of your own: %w", unknown, errors.Unwrap(failure))
		// With an op, the line may be a call, and a script must not take an outage for a typo.
		if i := slices.Index(args, name); i >= 0 && i+1 < len(args) && custom.CheckWord(args[i+1]) == nil {
			err = cli.Exit(failure.Code, err)
		}
		return spec.Function{}, err
	}
	defer nc.Close()
	fn, err := describe(ctx, nc, name)
	switch {
	case err == nil:
		return fn, nil
	case errors.Is(context.Cause(ctx), nats.ErrPermissionViolation):
		return fn, fmt.Errorf("%s, and this NATS user may not call a function of that name", unknown)
	case !errors.Is(err, wire.ErrSilent):
		return fn, cli.Exit(cli.Fault, err)
	}
	silent := "no replica of the function " + name + " responds"
	if r, err := role.ParseInbox(nc.Opts.InboxPrefix); err == nil && r.Kind == role.Caller { // it may not ask the registry
		return fn, cli.Exit(cli.Unavailable, errors.New(silent))
	} else if known, _ := registered(ctx, nc); slices.Contains(known, name) {
		return fn, cli.Exit(cli.Unavailable, fmt.Errorf("%s; see muster function status %s", silent, name))
	}
	return fn, fmt.Errorf("%s or a running function", unknown)
}

// Report prints an error from Command, and returns the exit code. A name that is not known to be a
// function's counts as a mistyped command.
func Report(out io.Writer, err error) int {
	fmt.Fprintf(out, "muster: %s\n", cli.Hide([]byte(screen.Safe(err.Error()))))
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e.Code
	}
	fmt.Fprintln(out, "See: muster --help")
	return cli.Usage
}

// connectionFlags returns the connection flags in a command line.
func connectionFlags(args []string) (f connection.Flags) {
	fields := map[string]*string{"--nats": &f.NATS, "--creds": &f.Creds, "--context": &f.Context, "--tlsca": &f.TLSCA, "--inbox-prefix": &f.Inbox}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		switch name, value, isInline := strings.Cut(args[i], "="); {
		case fields[name] == nil:
		case isInline:
			*fields[name] = value
		case i+1 < len(args):
			i++
			*fields[name] = args[i]
		}
	}
	return f
}

// All returns the registered functions that are running. It names the others on warnings.
func All(ctx context.Context, flags connection.Flags, warnings io.Writer) (all []spec.Function, err error) {
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := flags.DialToAsk(nats.Name("muster asyncapi"), cancelOnDenial)
	if err != nil {
		return nil, connection.DialFailed(err)
	}
	defer nc.Close()
	names, err := registered(ctx, nc)
	if err != nil {
		return nil, connection.Failed(ctx, "list the custom functions", err)
	}
	for _, name := range names {
		if fn, err := describe(ctx, nc, name); err == nil {
			all = append(all, fn)
		} else if ctx.Err() != nil {
			return nil, connection.Failed(ctx, "describe "+name, err)
		} else {
			fmt.Fprintf(warnings, "muster: the function %s is left out: %v\n", name, err)
		}
	}
	return all, nil
}

func request[Reply any](ctx context.Context, nc *nats.Conn, function, op string, body any) (reply Reply, err error) {
	ctx, cancel := context.WithTimeout(resend.Allow(ctx, function+"."+op), requestTimeout)
	defer cancel()
	err = ask.Send(ctx, nc, wire.Subject(function, op), nil, body, &reply)
	return reply, err
}

func registered(ctx context.Context, nc *nats.Conn) (names []string, err error) {
	for query := (wire.Page{}); ; {
		page, err := request[wire.CustomFunctions](ctx, nc, wire.Registry, "list", query)
		for _, f := range page.Functions {
			names = append(names, f.Function)
		}
		if query.After = page.Next; query.After == "" || err != nil {
			return names, err
		}
	}
}

func describe(ctx context.Context, nc *nats.Conn, name string) (spec.Function, error) {
	schemas, err := request[*spec.Schemas](ctx, nc, name, "schema", nil)
	if err != nil {
		return spec.Function{}, err
	}
	return functionOf(name, schemas)
}

// functionOf converts the reply of a function's op "schema" to a description without handlers.
func functionOf(name string, schemas *spec.Schemas) (spec.Function, error) {
	fn := spec.Custom(name, custom.Grants{})
	fn.Description, fn.Schemas = screen.Safe(schemas.Description), schemas
	for _, opName := range slices.Sorted(maps.Keys(schemas.Ops)) {
		s := schemas.Ops[opName]
		op := spec.Op{Name: opName, Description: screen.Safe(s.Description), Changes: s.Triggerable, Required: true}
		key, hasKey := strings.CutPrefix(s.Subject, wire.Subject(name, opName, "<"))
		if hasKey {
			op.IDs, op.TextKey, op.ReadOnly = []string{strings.TrimSuffix(key, ">")}, s.TextKey, s.ReadOnly
		}
		if custom.CheckWord(opName) != nil || hasKey && custom.CheckWord(op.IDs[0]) != nil || s.Request == nil || s.Reply == nil {
			return fn, fmt.Errorf("the function %s describes its op %.40q in a form that this release does not know", name, opName)
		}
		op.Command.Help, op.Lenient = fieldHelp(s.Request), s.Request.AdditionalProperties == nil
		if opName != "schema" {
			fn.Ops = append(fn.Ops, op.WithTypes(objectType(s.Request, 0), objectType(s.Reply, 0)))
		}
	}
	return fn, nil
}
