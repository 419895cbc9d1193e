package otlp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

const maxRedirects = 10

// retry shortens the initial delay from otlptracehttp's default of 5 s, so that several attempts
// fit into the export timeout.
var retry = otlptracehttp.RetryConfig{Enabled: true, InitialInterval: 250 * time.Millisecond, MaxInterval: 5 * time.Second, MaxElapsedTime: time.Minute}

// exporter sends spans to an OpenTelemetry collector through otlptracehttp. It adds a timeout, and
// logs when exports start and stop failing instead of once per batch.
type exporter struct {
	sdk.SpanExporter
	timeout time.Duration // per batch; 0 means no limit
	log     *slog.Logger
	failing atomic.Bool // whether the last export failed
}

func newExporter(ctx context.Context, s *settings, log *slog.Logger) (*exporter, error) {
	base := http.DefaultTransport.(*http.Transport).Clone()
	base.TLSClientConfig = s.tls
	inner, err := otlptracehttp.New(ctx,
		otlptracehttp.WithEndpointURL(s.endpoint.Scheme+"://"+s.endpoint.Host+"/"),
		otlptracehttp.WithHeaders(s.headers),
		otlptracehttp.WithRetry(retry),
		otlptracehttp.WithTLSClientConfig(s.tls), // nil for http://, where otlptracehttp rejects a TLS config
		otlptracehttp.WithHTTPClient(&http.Client{
			Transport: transport{s.endpoint, &http.Client{Transport: base, CheckRedirect: checkRedirect}},
		}))
	if err != nil {
		return nil, fmt.Errorf("start the OTLP exporter: %w", err)
	}
	return &exporter{SpanExporter: inner, timeout: s.timeout, log: log}, nil
}

// ExportSpans implements [sdk.SpanExporter]. It always returns nil, because the SDK would log every
// error again.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	if e.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.timeout)
		defer cancel()
	}
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch wasFailing := e.failing.Swap(err != nil); {
	case err != nil && !wasFailing:
		e.log.Warn("span export failed; dropping spans until the collector accepts them", "cause", err)
	case err == nil && wasFailing:
		e.log.Info("span export recovered")
	}
	return nil
}

// transport sends otlptracehttp's requests to the full endpoint URL; otlptracehttp itself is given
// only the scheme and host. Given the full URL, otlptracehttp would drop its credentials and query,
// and would quote its path, which may hold a token, in errors. Because a response may echo that
// path, transport also replaces the body of an error response with the status line.
type transport struct {
	endpoint *url.URL
	client   *http.Client
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL = t.endpoint
	reply, err := t.client.Do(r)
	if err != nil {
		return nil, errors.Unwrap(err) // strip the *url.Error, which quotes the URL
	}
	if reply.StatusCode/100 != 2 {
		reply.Body.Close()
		reply.Body, reply.ContentLength = io.NopCloser(strings.NewReader(reply.Status)), -1
		reply.Header.Del("Content-Encoding")
	}
	return reply, nil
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
