package serve

import (
	"fmt"
	"io"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/board"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/glance"
	"muster/internal/server/builtin"
)

// startBoard serves the board at addr until stop is called, and prints its URL to out. It does
// nothing if addr is empty. Like `muster status`, the board gets its data over NATS, so it shows
// all replicas and not just this one.
func startBoard(addr cli.Address, dial func(...nats.Option) (*nats.Conn, error), out io.Writer) (stop func(), err error) {
	if addr == "" {
		return func() {}, nil
	}
	const retryConnect = true // start even if NATS is unreachable
	poller, err := glance.Open(dial, "muster board", builtin.Values(), retryConnect)
	if err != nil {
		return nil, err
	}
	b, err := board.ListenWithPages(string(addr), poller)
	if err != nil {
		poller.Close()
		return nil, err
	}
	fmt.Fprintf(out, "board=%s\n", b.URL)
	return func() {
		_ = b.Close() // the board is read-only, so a failed close loses nothing
		poller.Close()
	}, nil
}
