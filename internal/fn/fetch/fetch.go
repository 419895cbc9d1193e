// Package fetch makes the HTTP requests of custom functions. On a node it runs beside loopback ports that
// have no login, and it holds secrets that the function must not see. Start with [New].
package fetch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"golang.org/x/net/http/httpguts"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/wire"
)

// Limits of a response in bytes. Its body is cut off at maxBody, or earlier if JSON must escape much of it.
const (
	maxBody    = 128 << 10
	maxHeaders = 16 << 10
)

// Secrets returns the value of a secret.
type Secrets func(ctx context.Context, name string) ([]byte, error)

// FromEnv reads the secret api-key from the variable MUSTER_SECRET_API_KEY.
func FromEnv(_ context.Context, name string) ([]byte, error) {
	variable := "MUSTER_SECRET_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	if value := os.Getenv(variable); value != "" {
		return []byte(value), nil
	}
	return nil, wire.Errorf(wire.SecretNotFound, "set the variable %s, because no node hosts this replica", variable)
}

// transports has one transport for each scheme. They use no proxy, which would hide the dialled address.
var transports = map[string]*http.Transport{"http": newTransport(false), "https": newTransport(true)}

func newTransport(isTLS bool) *http.Transport {
	return &http.Transport{
		ForceAttemptHTTP2: true, IdleConnTimeout: 30 * time.Second, MaxResponseHeaderBytes: maxHeaders,
		MaxIdleConnsPerHost: 128, MaxIdleConns: 512, // a function makes up to 128 fetches at once to one origin
		// A transport goes on connecting after its request has ended, when no budget counts the socket.
		TLSHandshakeTimeout: core.EffectTimeout,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(address) // the dialer rejects a malformed address
			dialer := net.Dialer{Timeout: core.EffectTimeout, Control: func(_, dialled string, _ syscall.RawConn) error {
				to, err := netip.ParseAddrPort(dialled)
				if err != nil {
					return err
				}
				return checkAddress(host, to.Addr().Unmap(), !isTLS && isOwn(to.Addr().Unmap()))
			}}
			return dialer.DialContext(ctx, network, address)
		},
	}
}

// checkAddress returns an error if a host's name has resolved to an address that its grant cannot have
// meant: one that only this machine or its link can reach. isExposed says that the address is this
// machine's, and that no certificate will confirm the name. Whoever controls a name controls its address.
func checkAddress(host string, to netip.Addr, isExposed bool) error {
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" && to.IsLoopback() || to.IsGlobalUnicast() && !isExposed {
		return nil
	}
	return fmt.Errorf("%s resolves to %s, an address of this machine or its link; to call that, use the address as the origin", host, to)
}

func isOwn(address netip.Addr) bool {
	own, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), address.String()+"/") })
}

// New returns a fetcher. allow, if not nil, is asked before each attempt.
func New(secrets Secrets, allow func(wire.Fetch) error) core.Fetcher {
	return func(ctx context.Context, id string, in wire.Fetch) (wire.FetchResponse, error) {
		if allow != nil {
			if err := allow(in); err != nil {
				return wire.FetchResponse{}, err
			}
		}
		request, hidden, err := newRequest(ctx, id, in, secrets)
		if err != nil {
			return wire.FetchResponse{}, err
		}
		// A transport follows no redirect, and its errors do not quote the URL.
		response, err := transports[request.URL.Scheme].RoundTrip(request)
		var body []byte
		if err == nil {
			body, err = io.ReadAll(io.LimitReader(response.Body, maxBody+1))
			_ = response.Body.Close() // it was only read
		}
		if err != nil {
			return wire.FetchResponse{}, errors.New(hidden.remove(fmt.Sprintf("%s://%s: %v", request.URL.Scheme, request.URL.Host, err), false))
		}
		return convert(response, body, hidden), nil
	}
}

func newRequest(ctx context.Context, id string, in wire.Fetch, secrets Secrets) (_ *http.Request, hidden secretValues, _ error) {
	body, method, header := []byte(in.Body), http.MethodGet, http.Header{"Idempotency-Key": {id}, "User-Agent": {"muster"}}
	if in.JSON != nil {
		body, header["Content-Type"] = in.JSON, []string{wire.ContentTypeJSON}
	}
	if len(body) > 0 {
		method = http.MethodPost
	}
	for name, value := range in.Headers {
		header.Set(name, value)
	}
	for name, secret := range in.Secrets {
		raw, err := secrets(ctx, secret.Name)
		if err != nil { // as a plain error it is retried, so the fetch succeeds once the secret is set
			return nil, nil, errors.New(wire.AsError(err).Message)
		}
		value := strings.TrimSpace(string(raw))
		if value == "" || !httpguts.ValidHeaderFieldValue(value) {
			return nil, nil, fmt.Errorf("secret %s is empty, or has characters that a header cannot hold", secret.Name)
		}
		hidden = append(hidden, value, url.QueryEscape(value), strings.ReplaceAll(value, "/", `\/`))
		header.Set(name, secret.Prefix+value)
	}
	request, err := http.NewRequestWithContext(ctx, cmp.Or(in.Method, method), in.URL, bytes.NewReader(body))
	if err != nil {
		return nil, nil, wire.Invalid("url", "the URL is malformed")
	}
	request.Header = header
	return request, hidden, nil
}

// secretValues holds the forms in which a response may repeat the request's secrets, as APIs do in errors.
type secretValues []string

// remove hides the values in text. If isCut, text may end in the middle of one.
func (values secretValues) remove(text string, isCut bool) string {
	longest := 0
	for _, value := range values {
		text, longest = strings.ReplaceAll(text, value, "[secret]"), max(longest, len(value))
	}
	if isCut {
		text = text[:max(len(text)-longest, 0)]
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

func convert(response *http.Response, body []byte, hidden secretValues) wire.FetchResponse {
	out := wire.FetchResponse{Status: response.StatusCode, Headers: map[string]string{}, Truncated: len(body) > maxBody}
	for name, values := range response.Header {
		out.Headers[strings.ToLower(name)] = hidden.remove(strings.Join(values, ", "), false)
	}
	text := hidden.remove(string(body), out.Truncated)
	isJSON := strings.Contains(out.Headers["content-type"], "json") && jsontext.Value(text).IsValid()
	if isJSON && !out.Truncated && !custom.DeeperThan([]byte(text), custom.MaxDepth-4) { // its op gets it within other objects
		out.JSON = []byte(text)
		return out
	}
	for out.Body = text; ; out.Body, out.Truncated = strings.ToValidUTF8(out.Body[:len(out.Body)/2], ""), true {
		if encoded, err := json.Marshal(out); err != nil || len(encoded) <= core.MaxBytes {
			return out
		}
	}
}
