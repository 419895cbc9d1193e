package function

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/module"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/internal/ship"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// deploy is the command `muster function deploy`.
type deploy struct {
	Path  string `arg:"" optional:"" default:"." help:"A folder with index.js, index.ts or a Go package, or a .js, .ts or .wasm file. The default is the current folder."`
	Watch bool   `help:"Deploy again whenever a source file is saved, until interrupted."`
	Flags
}

// Help is printed by muster function deploy --help.
func (deploy) Help() string {
	return `The nodes of muster server, or muster up, run the function. It returns once every reachable node serves the new version. A version that does not start, cannot read the stored records, or needs more than muster function grant has given is refused with the exit code 3, and the old one keeps serving. See docs/hosting.md.`
}

const watchInterval = 200 * time.Millisecond

// Run deploys the function.
func (c deploy) Run(ctx context.Context, std cli.Streams) error {
	source, err := module.Find(c.Path)
	if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	dir, err := os.MkdirTemp("", "muster-deploy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // a temporary directory
	var deployed string     // the digest of the module that this command has made live
	for {
		began, stamp := time.Now(), source.Stamp()
		file, err := build(ctx, source, dir, std.Err)
		if err == nil && file.SHA256 != deployed {
			if deployed, err = "", c.deploy(ctx, std, source, file); err == nil {
				deployed = file.SHA256
			}
		}
		if !c.Watch {
			return err
		} else if ctx.Err() != nil {
			return nil
		} else if err != nil {
			fmt.Fprintln(std.Err, "muster:", screen.SafeLines(err.Error()))
		}
		// The first build adds the imports to the stamp, and an unchanged module is not deployed again.
		isOutage := err != nil && cmdio.ExitCodeOf(err) == cli.Unavailable
		for source.Stamp() == stamp && (!isOutage || time.Since(began) < c.Timeout) {
			if !ctxtime.Sleep(ctx, watchInterval) {
				return nil
			}
		}
	}
}

func notDeployed(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; nothing was deployed"))
	}
	return cli.Exit(cli.Refused, fmt.Errorf("%s\nNothing was deployed.", screen.SafeLines(err.Error()))) //nolint:staticcheck // it is the command's output
}

func build(ctx context.Context, source *module.Source, dir string, messages io.Writer) (ship.File, error) {
	if source.Kind == module.Go {
		fmt.Fprintln(messages, "building with Go")
	}
	path, err := source.Build(ctx, dir)
	if err != nil {
		return ship.File{}, notDeployed(ctx, err)
	}
	return ship.Describe(ctx, path)
}

func (c deploy) deploy(ctx context.Context, std cli.Streams, source *module.Source, file ship.File) error {
	def, err := module.Describe(ctx, file.Path, safeWriter{std.Err})
	if err != nil {
		return notDeployed(ctx, fmt.Errorf("%s: %w", filepath.Base(cmp.Or(source.Main, source.Root)), err))
	}
	n := Named{def.Name, c.Flags}
	client, err := n.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := n.checkHosting(ctx, client); err != nil {
		return err
	}
	named := filepath.Join(filepath.Dir(file.Path), def.Name) // for the progress bar and muster file list
	if err := os.Rename(file.Path, named); err != nil {
		return err
	}
	file.Path = named
	display := progress.NewPainter(std.Err)
	if err := ship.Upload(ctx, client.Request, []ship.File{file}, display); err != nil {
		return err
	}
	return n.change(ctx, std, client, "deploy", wire.DeployFunction{SHA256: file.SHA256})
}

// checkHosting fails with the reason if no node hosts functions.
func (n Named) checkHosting(ctx context.Context, client *caller.Client) error {
	if err := client.Request(ctx, n.subject("deployment"), nil, &wire.Deployment{}); err != nil && !caller.HasCode(err, wire.RecordNotFound) {
		return plain(err)
	}
	return nil
}

// plain returns err with only the message of an error reply.
func plain(err error) error {
	return cli.Exit(cmp.Or(cmdio.ExitCodeOf(err), cli.Fault), ship.Plain(err))
}

// safeWriter escapes the control characters in what a module prints.
type safeWriter struct{ io.Writer }

func (w safeWriter) Write(p []byte) (int, error) {
	_, err := io.WriteString(w.Writer, screen.SafeLines(string(p)))
	return len(p), err
}

// rollback is the command `muster function rollback`.
type rollback struct {
	Named
	To *int    `placeholder:"VERSION" help:"The version to go to, such as 3. muster function status lists those that are kept."`
	ID *string `placeholder:"ID" help:"Idempotency key. A repeat with the same id within 10 minutes is not applied again. The default is a new id."`
}

// Help is printed by muster function rollback --help.
func (rollback) Help() string {
	return `It goes back one version each time, and skips those that were rolled back. During a deployment, it withdraws the new version instead. Records are not changed, so a version that cannot read them is refused.`
}

// Run rolls the function back.
func (c rollback) Run(ctx context.Context, std cli.Streams) error {
	if c.To != nil && *c.To < 1 {
		return cmdio.UsageErrorf("--to must be a version's number, such as 3")
	}
	client, err := c.open(c.ID)
	if err != nil {
		return err
	}
	defer client.Close()
	// In an outage this fails, and leaves no change whose outcome is unknown.
	if err := client.Request(ctx, c.subject("deployment"), nil, &wire.Deployment{}); err != nil {
		return cli.Exit(cmdio.ExitCodeOf(err), fmt.Errorf("%w\nThe rollback was not requested.", ship.Plain(err))) //nolint:staticcheck // it is the command's output
	}
	return c.change(ctx, std, client, "rollback", wire.RollBackFunction{To: *cmp.Or(c.To, new(0))})
}
