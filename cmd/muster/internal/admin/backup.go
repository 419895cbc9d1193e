package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/flow"
	"muster/internal/server/audit"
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
	return `The backup has all records with their history, the events, the triggers, and the users and the audit of muster server. It also works on your own NATS servers, and needs the role admin. Restore it with muster server --restore.

Protect the file like a password, because network configs may contain BGP keys. It does not contain the cluster's secret, which authenticates it and opens the values of its secrets, so keep a copy of that in another place.`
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
	var copyErr error // it has its own exit code
	err = asAdmin(ctx, c.Flags, "back up", func(adminCtx context.Context, nc *nats.Conn) error {
		cluster, err := clusterOf(adminCtx, nc)
		if err == nil {
			description, copyErr = c.copyStreams(ctx, out, cluster, failure)
		}
		return err
	})
	if errors.Is(err, users.ErrUnmanaged) {
		return c.copyStreams(ctx, out, backup.Cluster{}, failure)
	}
	return description, cmp.Or(err, copyErr)
}

// clusterOf returns the part of a backup that the nodes provide through nc.
func clusterOf(ctx context.Context, nc *nats.Conn) (cluster backup.Cluster, err error) {
	if cluster.Directory, err = users.List(ctx, nc, requestTimeout); err != nil {
		return cluster, err
	}
	ops, err := users.Ops(ctx, nc)
	if slices.Contains(ops, users.OpSign) {
		cluster.ReadAudit = func(q audit.Query) (audit.Page, error) { return askAudit(ctx, nc, q) }
		cluster.Sign = func(r users.SignRequest) ([]byte, error) {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			return users.Call[[]byte](ctx, nc, users.OpSign, r)
		}
	}
	return cluster, err
}

func (c Backup) copyStreams(ctx context.Context, out io.Writer, cluster backup.Cluster, failure string) (description string, err error) {
	ctx, cancelOnDenial := connection.Refusable(ctx)
	nc, err := c.Dial(nats.Name("muster backup"), cancelOnDenial, flow.Metered)
	if err != nil {
		return "", connection.DialFailed(err)
	}
	defer nc.Close()
	summary, err := backup.Write(ctx, out, nc, cluster)
	if errors.Is(context.Cause(ctx), context.Canceled) {
		return "", cli.Exit(cli.Interrupted, errors.New("interrupted; "+failure))
	} else if err != nil {
		return "", connection.Failed(ctx, failure, err)
	}
	description = fmt.Sprintf("%d streams, %d messages, %d users\n", summary.Streams, summary.Messages, summary.Users)
	if cluster.Directory.Pin != "" && !summary.Authenticated {
		description += "the backup is not authenticated, because the node runs an older release\n"
	}
	if cluster.Directory.Pin != "" {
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
