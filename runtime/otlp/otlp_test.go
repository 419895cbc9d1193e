package otlp

import (
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"muster/runtime/spec"
	"muster/wire"
)

const (
	traceID  = "4bf92f3577b34da6a3ce929d0e0e4736" // a ratio of 0.64 or more samples it
	callerID = "00f067aa0ba902b7"
	caller   = "00-" + traceID + "-" + callerID
)

var jsonID = regexp.MustCompile(`Id":"[0-9a-f]+`)

// decodeRequest decodes a request with OpenTelemetry's generated code.
func decodeRequest(r *http.Request) (sent *tracepb.TracesData, err error) {
	reader := io.Reader(r.Body)
	if r.Header.Get("Content-Encoding") == "gzip" {
		if reader, err = gzip.NewReader(reader); err != nil {
			return nil, err
		}
	}
	body, err := io.ReadAll(reader)
	if sent = new(tracepb.TracesData); err != nil || r.Header.Get("Content-Type") == "application/x-protobuf" {
		return sent, proto.Unmarshal(body, sent)
	}
	return sent, protojson.Unmarshal(jsonID.ReplaceAllFunc(body, func(match []byte) []byte { // OTLP has hexadecimal where protojson has base64
		id, _ := hex.AppendDecode(nil, match[len(`Id":"`):])
		return base64.StdEncoding.AppendEncode([]byte(`Id":"`), id)
	}), sent)
}

// startTracer returns a tracer with the given variables, whose collector passes each request to receive.
func startTracer(t testing.TB, env string, receive func(*tracepb.ResourceSpans)) (spec.Tracer, func()) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if sent, err := decodeRequest(r); err == nil {
			receive(sent.ResourceSpans[0])
		} else if r.Context().Err() == nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	for pair := range strings.FieldsSeq(env + " " + envPrefix + "ENDPOINT=" + server.URL) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	tracer, flush, err := ForService(t.Context(), "shop", "1.2.3", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(flush)
	return tracer, flush
}

func valuesOf(attributes []*commonpb.KeyValue) map[string]any {
	values := map[string]any{}
	for _, a := range attributes {
		if values[a.Key] = a.Value.GetStringValue(); a.Value.GetIntValue() != 0 {
			values[a.Key] = int(a.Value.GetIntValue())
		}
	}
	return values
}

func TestEncodings(t *testing.T) {
	for _, env := range []string{"PROTOCOL=http/protobuf", "PROTOCOL=http/json", "COMPRESSION=gzip"} {
		t.Run(env, func(t *testing.T) {
			received := make(chan *tracepb.ResourceSpans, 1)
			tracer, _ := startTracer(t, envPrefix+env+" OTEL_BSP_MAX_EXPORT_BATCH_SIZE=2 OTEL_RESOURCE_ATTRIBUTES=team=a%2Cb,broken,host.name=h1",
				func(r *tracepb.ResourceSpans) { received <- r })
			start := time.Unix(1700000000, 1)
			parent, endRoot := tracer(spec.Span{Name: "root", Kind: spec.SpanRequest})
			traceparent, end := tracer(spec.Span{Name: "child", Kind: spec.SpanTrigger, Parent: parent, Start: start,
				Attributes: map[string]string{"empty": "", "long": "\xff" + strings.Repeat("a", 300)}})
			end(wire.Errorf(wire.InvalidRequest, "secret"))
			endRoot(wire.Errorf(wire.InvalidRequest, "secret"))

			got := <-received
			child, root := got.ScopeSpans[0].Spans[0], got.ScopeSpans[0].Spans[1]
			if diff := cmp.Diff([]map[string]any{
				{"service.name": "shop", "service.version": "1.2.3", "team": "a,b", "host.name": "h1", "process.pid": os.Getpid()},
				{"error.type": "InvalidRequest", "long": "?" + strings.Repeat("a", 255)},
			}, []map[string]any{valuesOf(got.Resource.Attributes), valuesOf(child.Attributes)}); diff != "" {
				t.Error(diff)
			}
			if "00-"+hex.EncodeToString(root.TraceId)+"-"+hex.EncodeToString(child.SpanId)+"-01" != traceparent || !cmp.Equal(child.TraceId, root.TraceId) ||
				!cmp.Equal(child.ParentSpanId, root.SpanId) || child.Name != "child" || child.Kind != tracepb.Span_SPAN_KIND_CONSUMER ||
				child.StartTimeUnixNano != uint64(start.UnixNano()) || child.Status.Code != tracepb.Status_STATUS_CODE_ERROR {
				t.Errorf("child %s: %v", traceparent, child)
			}
			if root.ParentSpanId != nil || root.Status != nil || root.Kind != tracepb.Span_SPAN_KIND_SERVER || root.EndTimeUnixNano < root.StartTimeUnixNano {
				t.Errorf("root: %v", root)
			}
		})
	}
}

func TestSamplers(t *testing.T) {
	// want has the flags of a root span (? if random), and of the children of a sampled and an unsampled one.
	for sampler, want := range map[string]string{
		"": "110", "jaeger_remote": "110", "always_on": "111", "always_off": "000", "parentbased_always_off": "010",
		"traceidratio OTEL_TRACES_SAMPLER_ARG=0.64":          "?11",
		"traceidratio OTEL_TRACES_SAMPLER_ARG=0.63":          "?00",
		"traceidratio OTEL_TRACES_SAMPLER_ARG=NaN":           "111",
		"parentbased_traceidratio OTEL_TRACES_SAMPLER_ARG=0": "010",
	} {
		t.Run(sampler, func(t *testing.T) {
			tracer, _ := startTracer(t, "OTEL_TRACES_SAMPLER="+sampler, nil)
			for i, parent := range []string{"", caller + "-01", caller + "-00"} {
				got, _ := tracer(spec.Span{Parent: parent})
				if spec.TraceOf([]string{got}) != got || want[i] != '?' && got[len(got)-1] != want[i] {
					t.Errorf("the child of %q is %s, want the flags %c", parent, got, want[i])
				}
			}
		})
	}
}

func TestQueue_DropsWhatDoesNotFit(t *testing.T) {
	names, resume := make(chan string, 100), make(chan struct{})
	tracer, _ := startTracer(t, "OTEL_BSP_MAX_QUEUE_SIZE=3 OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1", func(r *tracepb.ResourceSpans) {
		names <- r.ScopeSpans[0].Spans[0].Name
		<-resume
	})
	record := func(names string) {
		for _, name := range names {
			_, end := tracer(spec.Span{Name: string(name)})
			end(nil)
		}
	}
	record("a")
	got := <-names // the collector now hangs
	record("bcdefg")
	close(resume)
	got += <-names + <-names + <-names
	record("h")
	if got += <-names; got != "abcdh" {
		t.Errorf("the collector got the spans %s, want abcdh", got)
	}
}

func FuzzRejectedSpans(f *testing.F) {
	for body, isJSON := range map[string]bool{"\x10\x01\x0a\x05\x12\x01x\x08\x07": false, `{"partialSuccess":{"rejectedSpans":"7"}}`: true} {
		if got := rejectedSpans([]byte(body), isJSON); got != 7 {
			f.Errorf("%q: got %d, want 7", body, got)
		}
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if rejectedSpans(body, false) > 0 && !strings.Contains(string(body), "\x08") && !strings.Contains(string(body), "\x88") {
			t.Errorf("%q has no count", body)
		}
		rejectedSpans(body, true)
	})
}

func BenchmarkSpan(b *testing.B) {
	q := &queue{settings: &settings{followParent: true}, spans: make(chan *span, 1)}
	for b.Loop() {
		_, end := q.start(spec.Span{Name: "counter.add", Parent: caller + "-01", Attributes: map[string]string{"messaging.system": "nats"}})
		end(nil)
		(<-q.spans).message().appendProto(nil)
	}
}
