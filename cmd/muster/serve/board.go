package serve

import (
	"fmt"
	"io"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/board"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/functions"
	"muster/cmd/muster/glance"
)

// showBoard serves the board until stop is called, and prints where; without an address there is none. It asks over the bus, as
// `muster status` does, so it shows functions of other processes too.
func showBoard(addr cli.Address, dial func(...nats.Option) (*nats.Conn, error), out io.Writer) (stop func(), err error) {
	if addr == "" {
		return func() {}, nil
	}
	eye, err := glance.Open(dial, "muster board", functions.Values(), true)
	if err != nil {
		return nil, err
	}
	b, err := board.Listen(string(addr), eye.Look)
	if err != nil {
		eye.Close()
		return nil, err
	}
	fmt.Fprintf(out, "board=%s\n", b.URL)
	return func() {
		_ = b.Close() // nobody's change hangs on a page
		eye.Close()
	}, nil
}
