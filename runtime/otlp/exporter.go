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

// retry starts sooner than the library's 5 s, so that several attempts fit into the timeout.
var retry = otlptracehttp.RetryConfig{Enabled: true, InitialInterval: 250 * time.Millisecond, MaxInterval: 5 * time.Second, MaxElapsedTime: time.Minute}

// exporter wraps otlptracehttp. It logs when exports start and stop failing, not once per batch.
type exporter struct {
	sdk.SpanExporter
	timeout time.Duration
	log     *slog.Logger
	failing atomic.Bool
}

func newExporter(ctx context.Context, s *settings, log *slog.Logger) (*exporter, error) {
	base := http.DefaultTransport.(*http.Transport).Clone()
	base.TLSClientConfig = s.tls
	official, err := otlptracehttp.New(ctx,
		otlptracehttp.WithEndpointURL(s.endpoint.Scheme+"://"+s.endpoint.Host+"/"),
		otlptracehttp.WithHeaders(s.headers),
		otlptracehttp.WithRetry(retry),
		otlptracehttp.WithTLSClientConfig(s.tls), // nil for http, where the library would refuse a certificate
		otlptracehttp.WithHTTPClient(&http.Client{
			Transport: transport{s.endpoint, &http.Client{Transport: base, CheckRedirect: checkRedirect}},
		}))
	if err != nil {
		return nil, fmt.Errorf("start the OTLP exporter: %w", err)
	}
	return &exporter{SpanExporter: official, timeout: s.timeout, log: log}, nil
}

func (e *exporter) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	if e.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.timeout)
		defer cancel()
	}
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch failed := e.failing.Swap(err != nil); {
	case err != nil && !failed:
		e.log.Warn("spans are dropped until the collector takes them", "cause", err)
	case err == nil && failed:
		e.log.Info("the collector takes spans again")
	}
	return nil
}

// transport sends the library's requests to the full endpoint. The library would drop the URL's
// credentials and query, and quote its path and the body of a refusal, which may hold a token.
type transport struct {
	endpoint *url.URL
	client   *http.Client
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL = t.endpoint
	reply, err := t.client.Do(r)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL
	}
	if reply.StatusCode/100 != 2 {
		reply.Body.Close()
		reply.Body, reply.ContentLength = io.NopCloser(strings.NewReader(reply.Status)), -1
		reply.Header.Del("Content-Encoding")
	}
	return reply, nil
}

// checkRedirect refuses 301, 302 and 303. They turn the POST into a GET without spans, and a login
// page would answer that with success.
func checkRedirect(r *http.Request, via []*http.Request) error {
	if r.Method != http.MethodPost || len(via) >= maxRedirects {
		return fmt.Errorf("redirected with status %d: set %sENDPOINT to the collector's own URL", r.Response.StatusCode, envPrefix)
	}
	return nil
}
