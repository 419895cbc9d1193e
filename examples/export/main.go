// Command export runs ./export.sh each night, for up to an hour, and records its last success.
package main

import (
	"context"
	"os/exec"
	"time"

	"muster/fn"
)

type export struct {
	Began time.Time `json:"began"`
}

var when, run = "30 2 * * * Europe/Berlin", func(ctx context.Context) error { return exec.CommandContext(ctx, "./export.sh").Run() }

func function() *fn.Function[export] {
	f := fn.New[export]("export", "job")
	fn.EffectWithResult(f, "run", time.Hour, func(ctx context.Context, _, _ string, in export) (export, error) { return in, run(ctx) })
	fn.Private(f, "start", func(c *fn.Call, _ *export, _ struct{}) error {
		c.ReplyTo("done", "").Effect("run", export{c.Time})
		return nil
	})
	fn.Private(f, "done", func(_ *fn.Call, e *export, in export) error { *e = in; return nil })
	f.Schedule(when, "start", "nightly")
	return f
}

func main() { function().Main() }
