// Package httpcheck sends the request of an HTTP health check. Its only function is [Status].
package httpcheck

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	maxResponseBytes = 64 << 10               // limits the header and the body, each separately
	bodyTimeout      = 100 * time.Millisecond // limits the time spent discarding the body
)

// transport uses no proxy, so that a check reaches the server itself. It opens a connection for
// each check, because an existing connection does not prove that the server accepts new clients.
var transport = &http.Transport{
	DialContext:            (&net.Dialer{KeepAlive: -1}).DialContext,
	DisableKeepAlives:      true,
	DisableCompression:     true,
	ForceAttemptHTTP2:      true,
	MaxResponseHeaderBytes: maxResponseBytes,
}

// Status sends a GET request to url and returns the status code. It does not follow redirects, and
// sends credentials in the URL as basic authentication. ctx must provide the timeout. Network
// errors do not include the URL, which may contain a secret.
func Status(ctx context.Context, url string) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	if user := req.URL.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		// net/http continues a dial or TLS handshake after its request is cancelled. This call
		// aborts the dial or handshake, so that a hung server does not cost one open connection per
		// check.
		transport.CloseIdleConnections()
		return 0, err
	}
	defer resp.Body.Close()
	// Read the body, because servers log an error if the client disconnects early. Skip a 101
	// response: its body is the raw connection, and cancel would not interrupt a read from it.
	if resp.StatusCode != http.StatusSwitchingProtocols {
		defer time.AfterFunc(bodyTimeout, cancel).Stop()
		_, _ = io.CopyN(io.Discard, resp.Body, maxResponseBytes)
	}
	return resp.StatusCode, nil
}
