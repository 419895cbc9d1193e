package serve

import (
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/board"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/glance"
	"muster/internal/hostname"
	"muster/internal/server/builtin"
)

// hostList is the value of --board-hosts. It is not a slice, so that [Up] stays comparable.
type hostList string

func (l hostList) split() []string {
	return strings.FieldsFunc(string(l), func(r rune) bool { return r == ',' })
}

// UnmarshalText rejects a host that no request could name.
func (l *hostList) UnmarshalText(text []byte) error {
	*l = hostList(text)
	for _, host := range l.split() {
		if !hostname.Valid(host) && net.ParseIP(host) == nil {
			return fmt.Errorf("%q is not a host name or IP address; give it without a scheme or port, as in board.example.org", host)
		}
	}
	return nil
}

// startBoard serves the board at addr until stop is called, and prints its URL to out. It does
// nothing if addr is empty. Like `muster status`, the board gets its data over NATS, so it shows
// all replicas and not just this one.
func startBoard(addr cli.Address, hosts hostList, dial func(...nats.Option) (*nats.Conn, error), out io.Writer) (stop func(), err error) {
	if addr == "" {
		return func() {}, nil
	}
	const retryConnect = true // start even if NATS is unreachable
	poller, err := glance.Open(dial, "muster board", builtin.Values(), retryConnect)
	if err != nil {
		return nil, err
	}
	b, err := board.ListenForHosts(string(addr), hosts.split(), poller)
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
