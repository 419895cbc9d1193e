package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/flow"
	"muster/internal/server/backup"
	"muster/internal/server/users"
	"muster/runtime/disk"
)

// Backup is the command `muster backup`.
type Backup struct {
	connection.Flags
	File string `arg:"" help:"File to write, or - for standard output. An older backup of that name is replaced once the new one is complete."`
}

// Help is printed by muster backup --help.
func (Backup) Help() string {
	return `The backup has all records with their history, the events, the triggers, and the users of muster server. It also works on your own NATS servers, and needs the role admin. Restore it with muster server --restore.

Protect the file like a password, because network configs may contain BGP keys. It does not contain the cluster's secret, so keep a copy of that too.`
}

// Run writes the backup, and then describes it.
func (c Backup) Run(ctx context.Context, std cli.Streams) error {
	if c.File != "-" {
		return c.writeFile(ctx, std.Out)
	} else if cli.Terminal(std.Out) != nil {
		return cli.Exit(cli.Usage, errors.New("standard output is a terminal; pipe the backup into a command, or name a file"))
	}
	description, err := c.write(ctx, std.Out, "the backup is incomplete")
	if err == nil {
		fmt.Fprint(std.Err, "wrote the backup: ", description)
	}
	return err
}

// writeFile writes the backup to a temporary file, and renames that file when it is complete.
func (c Backup) writeFile(ctx context.Context, report io.Writer) error {
	if err := c.checkReplaceable(); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	out, err := os.CreateTemp(filepath.Dir(c.File), "."+filepath.Base(c.File)+"-") // with mode 0600
	if err != nil {
		return cli.Exit(cli.Usage, fmt.Errorf("write %s: %w", c.File, errors.Unwrap(err)))
	}
	defer os.Remove(out.Name()) //nolint:errcheck // the file is gone after the rename
	defer out.Close()           //nolint:errcheck // Sync reports write errors

	description, err := c.write(ctx, out, "no backup was written")
	if err != nil {
		return err
	}
	if err = out.Sync(); err == nil {
		err = os.Rename(out.Name(), c.File)
	}
	if err = errors.Join(err, disk.Sync(filepath.Dir(c.File))); err != nil {
		return fmt.Errorf("write %s: %w", c.File, err)
	}
	fmt.Fprintf(report, "wrote %s: %s", c.File, description)
	return nil
}

// write writes the backup to out. failure tells the user what an error leaves behind.
func (c Backup) write(ctx context.Context, out io.Writer, failure string) (description string, err error) {
	var directory users.Page
	err = asAdmin(ctx, c.Flags, "back up", func(ctx context.Context, nc *nats.Conn) (err error) {
		directory, err = users.List(ctx, nc, requestTimeout)
		return err
	})
	if err != nil && !errors.Is(err, users.ErrUnmanaged) {
		return "", err
	}
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := c.Dial(nats.Name("muster backup"), cancelOnDenial, flow.Metered)
	if err != nil {
		return "", connection.DialFailed(err)
	}
	defer nc.Close()
	summary, err := backup.Write(ctx, out, nc, directory)
	if errors.Is(context.Cause(ctx), context.Canceled) {
		return "", cli.Exit(cli.Interrupted, errors.New("interrupted; "+failure))
	} else if err != nil {
		return "", connection.Failed(ctx, failure, err)
	}
	description = fmt.Sprintf("%d streams, %d messages, %d users\n", summary.Streams, summary.Messages, summary.Users)
	if directory.Pin != "" {
		description += "a restore also needs the cluster's secret: the file secret in a node's store\n"
	}
	return description, nil
}

// checkReplaceable keeps a mistyped name from destroying another file.
func (c Backup) checkReplaceable() error {
	info, err := os.Stat(c.File)
	if err != nil || info.Mode().IsRegular() && info.Size() == 0 {
		return nil //nolint:nilerr // creating the file reports any problem
	}
	if info.Mode().IsRegular() {
		if f, err := os.Open(c.File); err == nil {
			defer f.Close() //nolint:errcheck // the file is only read
			if backup.IsBackup(f) {
				return nil
			}
		}
	}
	return fmt.Errorf("%s exists and is not a backup; choose another name, or - to write to a pipe", c.File)
}
