package store

import (
	"fmt"
	"runtime/debug"
)

// Panic is the error for a recovered panic. Its message includes the stack trace, so it belongs in
// the log rather than in a reply.
type Panic struct {
	value any
	stack []byte
}

func (p *Panic) Error() string { return fmt.Sprintf("panic: %v\n%s", p.value, p.stack) }

// CatchPanic calls f and converts a panic into a [*Panic] error. Use it around code that processes stored
// or received data. Every replica sees the same data, so one bad value would otherwise crash all
// replicas in turn.
func CatchPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &Panic{p, debug.Stack()}
		}
	}()
	return f()
}
