package connection_test

import (
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"muster/cmd/muster/connection"
)

func TestDialFailed_ExplainsANodeThatIsStarting(t *testing.T) {
	t.Parallel()
	near, far := net.Pipe()
	defer near.Close()
	node := tls.Server(far, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, errors.New("starting") }})
	go node.HandshakeContext(t.Context()) //nolint:errcheck // the client gets the alert
	err := connection.DialFailed(tls.Client(near, &tls.Config{ServerName: "node"}).HandshakeContext(t.Context()))
	if !strings.Contains(err.Error(), "still starting or restoring") {
		t.Errorf("the error is %q", err)
	}
}
