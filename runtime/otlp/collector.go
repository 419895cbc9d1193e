package otlp

import (
	"bytes"
	"cmp"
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

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

const sendWithin = 10 * time.Second

// collector takes spans by OTLP over HTTP. OpenTelemetry's own client for that brings all of gRPC into every build.
type collector struct {
	url     string
	header  http.Header
	log     *slog.Logger
	failing atomic.Bool
}

// collectorOf is the one that an environment names; nil for none. Errors repeat no value: it may hold a secret.
func collectorOf(getenv func(string) string) (*collector, error) {
	const all, traces = "OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_"
	setting := func(name string) string { return cmp.Or(getenv(traces+name), getenv(all+name)) }
	if setting("ENDPOINT") == "" || strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true") || getenv("OTEL_TRACES_EXPORTER") == "none" {
		return nil, nil
	}
	u, err := url.Parse(setting("ENDPOINT"))
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New(all + "ENDPOINT must be a URL, as http://127.0.0.1:4318")
	}
	if setting("PROTOCOL") == "grpc" {
		return nil, errors.New(all + "PROTOCOL must be http/protobuf; collectors take that on port 4318")
	}
	if getenv(traces+"ENDPOINT") == "" {
		u = u.JoinPath("v1/traces")
	}
	c := &collector{url: u.String(), header: http.Header{"Content-Type": {"application/x-protobuf"}}}
	for pair := range strings.FieldsFuncSeq(setting("HEADERS"), func(r rune) bool { return r == ',' }) {
		name, escaped, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(escaped)
		if name = strings.TrimSpace(name); !ok || err != nil || name == "" || strings.ContainsAny(name, ": ") {
			return nil, errors.New(all + "HEADERS must be name=value, with commas between several")
		}
		c.header.Set(name, strings.TrimSpace(value))
	}
	return c, nil
}

func (*collector) Start(context.Context) error { return nil }
func (*collector) Stop(context.Context) error  { return nil }

// UploadTraces says itself when sending begins and ceases to fail: the library would, at each batch, past our log.
func (c *collector) UploadTraces(ctx context.Context, spans []*tracepb.ResourceSpans) error {
	err := c.send(ctx, spans)
	switch failed := c.failing.Swap(err != nil); {
	case err != nil && !failed:
		c.log.Warn("spans are dropped until the collector takes them", "cause", err)
	case err == nil && failed:
		c.log.Info("the collector takes spans again")
	}
	return nil
}

func (c *collector) send(ctx context.Context, spans []*tracepb.ResourceSpans) error {
	body, err := proto.Marshal(&tracepb.TracesData{ResourceSpans: spans}) // on the wire the same as ExportTraceServiceRequest
	if err != nil {
		return fmt.Errorf("encode spans: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, sendWithin)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return errors.New("make a request of the endpoint")
	}
	r.Header = c.header.Clone()
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return fmt.Errorf("send spans: %w", errors.Unwrap(err)) // without the URL
	}
	defer reply.Body.Close()
	_, _ = io.CopyN(io.Discard, reply.Body, 4<<10) // so that the connection is used again
	if reply.StatusCode/100 != 2 {
		return fmt.Errorf("send spans: status %d", reply.StatusCode)
	}
	return nil
}
