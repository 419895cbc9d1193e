package otlp

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/internal/network"
)

const (
	maxRedirects     = 10
	maxResponseBytes = 64 << 10
	// The pause between attempts doubles from firstPause to maxPause.
	firstPause = 250 * time.Millisecond
	maxPause   = 5 * time.Second
)

// exporter sends spans to an OpenTelemetry collector over HTTP. Its errors quote neither the endpoint,
// which may hold a token, nor a response, which may echo the endpoint.
type exporter struct {
	*settings
	resource  message
	client    *http.Client
	log       *slog.Logger
	isFailing bool // the last export failed
}

func newExporter(s *settings, resource map[string]string, log *slog.Logger) *exporter {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: network.Dial, TLSClientConfig: s.tls, ForceAttemptHTTP2: true, IdleConnTimeout: 90 * time.Second,
	}
	return &exporter{settings: s, resource: resourceOf(resource), log: log, client: &http.Client{Transport: transport, CheckRedirect: checkRedirect}}
}

// export sends a batch or drops it. It logs when exports start and stop failing, not once per batch.
func (e *exporter) export(ctx context.Context, batch []*span) {
	if e.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.timeout)
		defer cancel()
	}
	body, err := e.encode(batch)
	if err == nil {
		err = e.send(ctx, body)
	}
	switch {
	case err != nil && !e.isFailing:
		e.log.Warn("span export failed; dropping spans until the collector accepts them", "cause", err)
	case err == nil && e.isFailing:
		e.log.Info("span export recovered")
	}
	e.isFailing = err != nil
}

func (e *exporter) encode(batch []*span) (body []byte, err error) {
	if request := exportRequest(e.resource, batch); e.isJSON {
		body, err = json.Marshal(request)
	} else {
		body = request.appendProto(nil)
	}
	if err != nil || !e.isGzip {
		return body, err
	}
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write(body)
	err = cmp.Or(err, w.Close())
	return compressed.Bytes(), err
}

// temporary is a failure that another attempt may overcome.
type temporary struct {
	error
	retryAfter time.Duration // as the collector has asked
}

// send repeats a request until it succeeds, it fails permanently, or ctx ends.
func (e *exporter) send(ctx context.Context, body []byte) error {
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		err := e.post(ctx, body)
		failure, isTemporary := errors.AsType[temporary](err)
		if !isTemporary {
			return err
		}
		if ctxtime.Sleep(ctx, max(failure.retryAfter, pause/2+rand.N(pause))); ctx.Err() != nil {
			return err
		}
	}
}

func (e *exporter) post(ctx context.Context, body []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.endpoint.String(), bytes.NewReader(body))
	if err != nil {
		return errors.Unwrap(err) // strip the *url.Error, which quotes the URL
	}
	for name, value := range e.headers {
		r.Header.Set(name, value)
	}
	r.Header.Set("Content-Type", "application/x-protobuf")
	if e.isJSON {
		r.Header.Set("Content-Type", "application/json")
	}
	if e.isGzip {
		r.Header.Set("Content-Encoding", "gzip")
	}
	response, err := e.client.Do(r)
	if err != nil {
		err = errors.Unwrap(err) // as above
		if _, isNetwork := errors.AsType[net.Error](err); isNetwork || errors.Is(err, io.EOF) {
			return temporary{error: err}
		}
		return err
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes)) // the status decides
	err = fmt.Errorf("the collector answered %d %s", response.StatusCode, http.StatusText(response.StatusCode))
	switch status := response.StatusCode; {
	case status == http.StatusTooManyRequests, status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout:
		seconds, _ := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 16) // 0 if absent or a date
		return temporary{err, time.Duration(seconds) * time.Second}
	case status/100 != 2:
		return err
	}
	if count := rejectedSpans(text, strings.HasPrefix(response.Header.Get("Content-Type"), "application/json")); count > 0 {
		return fmt.Errorf("%d spans rejected; the collector's log may say why", count)
	}
	return nil
}

// checkRedirect rejects the redirects 301, 302 and 303, and overly long redirect chains. Those
// codes turn the POST into a GET without the spans, to which a login page would reply with success,
// so the spans would be lost unnoticed.
func checkRedirect(r *http.Request, via []*http.Request) error {
	if r.Method != http.MethodPost || len(via) >= maxRedirects {
		return fmt.Errorf("redirected with status %d: set %sENDPOINT to the collector's own URL", r.Response.StatusCode, envPrefix)
	}
	return nil
}
