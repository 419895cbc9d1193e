package bench

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"muster/cmd/muster/cli"
)

// This file implements the benchmark's baseline: a NATS micro service that replies without doing
// any work.

// sizedReplyBytes is the approximate size of a reply from resolve.lookup that lists three
// addresses.
const sizedReplyBytes = 490

// serveEcho serves echoSubject, which returns the request body, and sizedSubject, which returns
// sizedReplyBytes bytes. It prints "ready" once subscribed, and runs until standard input is
// closed.
func (c Command) serveEcho(ctx context.Context, std cli.Streams) error {
	nc, err := c.Dial(nats.Name("muster bench echo"))
	if err != nil {
		return err
	}
	defer nc.Close()
	svc, err := micro.AddService(nc, micro.Config{Name: "bench-echo", Version: "1.0.0"})
	if err != nil {
		return err
	}
	echo := micro.HandlerFunc(func(r micro.Request) { r.Respond(r.Data()) }) //nolint:errcheck // the caller times out
	if err := svc.AddEndpoint("echo", echo, micro.WithEndpointSubject(echoSubject)); err != nil {
		return err
	}
	reply := []byte(strings.Repeat("x", sizedReplyBytes))
	sized := micro.HandlerFunc(func(r micro.Request) { r.Respond(reply) }) //nolint:errcheck // the caller times out
	if err := svc.AddEndpoint("sized", sized, micro.WithEndpointSubject(sizedSubject)); err != nil {
		return err
	}
	if err := nc.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(std.Out, "ready")
	_, err = io.Copy(io.Discard, std.In)
	return err
}

// startEcho runs serveEcho in a child process and waits until it is ready. Muster's functions also
// run in a separate process, so the comparison is fair.
func (c Command) startEcho(ctx context.Context) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c.Flags = c.WithEnv()
	cmd := exec.CommandContext(ctx, self, "bench", "--echo")
	cmd.Env = append(os.Environ(), "NATS_URL="+c.NATS, "NATS_CREDS="+c.Creds, "NATS_CONTEXT="+c.Context, "NATS_CA="+c.TLSCA, "MUSTER_INBOX_PREFIX="+c.Inbox)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start echo: %w", err)
	}
	if _, err := io.ReadFull(out, make([]byte, len("ready\n"))); err != nil {
		return nil, fmt.Errorf("start echo: %w", err)
	}
	return func() { in.Close(); cmd.Wait() }, nil //nolint:errcheck // the child exits when its input is closed
}
