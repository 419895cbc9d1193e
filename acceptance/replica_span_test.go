package acceptance

import (
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// collector is a fake OpenTelemetry collector.
type collector struct {
	unavailable atomic.Bool
	mu          sync.Mutex
	spans       []*tracepb.Span
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var sent tracepb.TracesData
	body, err := io.ReadAll(r.Body)
	if c.unavailable.Load() || err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Content-Type") != "application/x-protobuf" || proto.Unmarshal(body, &sent) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, of := range sent.ResourceSpans {
		c.spans = append(c.spans, of.ScopeSpans[0].Spans...)
	}
}

func (c *collector) find(name string) *tracepb.Span {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.spans, func(s *tracepb.Span) bool { return s.Name == name }); i >= 0 {
		return c.spans[i]
	}
	return nil
}

func TestSpans(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := &collector{}
	web := httptest.NewServer(c)
	t.Cleanup(web.Close)
	up := newProgram(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", t.TempDir(), "--hives", "0", "--sleds", "3")
	up.cmd.Env = append(up.cmd.Env, "OTEL_EXPORTER_OTLP_ENDPOINT="+web.URL, "OTEL_BSP_SCHEDULE_DELAY=50")
	up.start()
	url, _ := up.waitReady()
	nc := natstest.Connect(t, url)
	const trace, caller = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	const parent = "00-" + trace + "-" + caller
	child := func(name, of string, kind tracepb.Span_SpanKind) *tracepb.Span {
		t.Helper()
		natstest.Eventually(t, startLimit, "span "+name+" arrives", func() bool { return c.find(name) != nil })
		s := c.find(name)
		if hex.EncodeToString(s.ParentSpanId) != of || (hex.EncodeToString(s.TraceId) == trace) != (of != "") || s.Kind != kind {
			t.Errorf("want a %v under %q: %v", kind, of, s)
		}
		return s
	}
	mustRequest(t, nc, "muster.declare.create.h1.a", stateBody("up"), "traceparent", parent+"-00").mustSucceed(t)
	mustRequest(t, nc, "muster.declare.view.h\xff", "").mustFailWith(t, wire.InvalidRequest)
	if s := child("declare.view", "", tracepb.Span_SPAN_KIND_SERVER); !strings.Contains(s.String(), "InvalidRequest") || s.Status.GetCode() != 0 {
		t.Errorf("of a refusal: %v", s)
	}
	newTriggerClient(t, url).trigger("declare.set.h1.a",
		`{"specversion":"1.0","id":"e1","source":"/ci","type":"t","traceparent":"`+parent+`-01","data":{"state":"secret"}}`)
	if s := child("declare.set", caller, tracepb.Span_SPAN_KIND_CONSUMER); s.Status.GetCode() != tracepb.Status_STATUS_CODE_ERROR || strings.Contains(s.String(), "secret") {
		t.Errorf("of a trigger that fails: %v", s)
	}
	mustRequest(t, nc, "muster.join.start.r1", joinBody("172.20.15.22", serials(3)...), "traceparent", parent+"-01").mustSucceed(t)
	waitState(t, nc, "r1", join.AwaitingCompletion)
	start := child("join.start", caller, tracepb.Span_SPAN_KIND_SERVER)
	for _, step := range []string{"trust_quorum_committing", "configuring_network"} {
		child("join "+step, hex.EncodeToString(start.SpanId), tracepb.Span_SPAN_KIND_INTERNAL)
	}
	if s := c.find("declare.create"); s != nil {
		t.Errorf("of a trace that its caller does not record: %v", s)
	}

	c.unavailable.Store(true)
	mustRequest(t, nc, "muster.declare.view.h1", "").mustSucceed(t)
	up.err.waitText(t, "dropping spans")
	c.unavailable.Store(false)
	mustRequest(t, nc, "muster.declare.history.h1", "").mustSucceed(t)
	up.signal(syscall.SIGTERM)
	if code := up.waitExit(startLimit); code != 0 {
		t.Errorf("exit %d", code)
	}
	child("declare.history", "", tracepb.Span_SPAN_KIND_SERVER)
}
