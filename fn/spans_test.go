package fn_test

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"muster/fn"
	"muster/internal/network"
	"muster/internal/testing/tier"
)

// receiver is an OTLP receiver for the replicas that start after it.
type receiver struct {
	mu    sync.Mutex
	spans []*tracepb.Span
}

func startReceiver(t *testing.T) *receiver {
	r := &receiver{}
	listener, err := network.Listen("127.0.0.1:0")
	must(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		var sent tracepb.TracesData
		if body, err := io.ReadAll(request.Body); err != nil || proto.Unmarshal(body, &sent) != nil {
			t.Error("the receiver cannot decode a request")
			return
		}
		service := sent.ResourceSpans[0].Resource.String()
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, s := range sent.ResourceSpans[0].ScopeSpans[0].Spans {
			if function, _, _ := strings.Cut(strings.Fields(s.Name)[0], "."); !strings.Contains(service, `"`+function+`"`) {
				t.Errorf("span %s comes from %s", s.Name, service)
			}
			r.spans = append(r.spans, s)
		}
	})}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	t.Cleanup(func() { _ = server.Close() })
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+listener.Addr().String())
	return r
}

// tree lists the descendants of a span of a trace, indented. A failed span ends in "!".
func (r *receiver) tree(trace, parent string) (lines []string) {
	var children [][]string
	for _, s := range r.spans {
		if hex.EncodeToString(s.TraceId) == trace && hex.EncodeToString(s.ParentSpanId) == parent {
			child := []string{s.Name}
			if s.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR {
				child[0] += "!"
			}
			for _, line := range r.tree(trace, hex.EncodeToString(s.SpanId)) {
				child = append(child, "  "+line)
			}
			children = append(children, child)
		}
	}
	slices.SortFunc(children, slices.Compare)
	return slices.Concat(children...)
}

type parcel struct {
	Stage string `json:"stage"`
}

func TestSpans_FollowARequest(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		shop := fn.New[parcel]("shop", "order")
		shop.Sends("depot.reserve", "depot.notify")
		fn.Change(shop, "buy", "", func(c *fn.Call, _ *parcel, in struct{}) (struct{}, error) {
			c.ReplyTo("paid", "").Effect("charge", nil)
			c.Send("depot.notify", nil, c.Key)
			return in, nil
		})
		fn.EffectWithResult(shop, "charge", time.Second, func(_ context.Context, _, _ string, in struct{}) (struct{}, error) {
			if attempts.Add(1) == 1 {
				return in, errors.New("secret")
			}
			return in, nil
		})
		fn.Private(shop, "paid", func(c *fn.Call, _ *parcel, _ struct{}) error {
			c.SetTimer("cool-off", time.Second, "ship", nil)
			return nil
		})
		fn.Private(shop, "ship", func(c *fn.Call, _ *parcel, _ struct{}) error {
			c.ReplyTo("shipped", "").Send("depot.reserve", nil, c.Key)
			return nil
		})
		fn.Private(shop, "shipped", func(_ *fn.Call, p *parcel, in parcel) error {
			*p = in
			return nil
		})
		depot := fn.New[parcel]("depot", "order")
		fn.Change(depot, "notify", "", func(_ *fn.Call, _ *parcel, in struct{}) (struct{}, error) { return in, nil })
		fn.Change(depot, "reserve", "", func(*fn.Call, *parcel, struct{}) (parcel, error) { return parcel{"shipped"}, nil })
		var mailed atomic.Bool
		fn.Effect(depot, "mail", func(context.Context, string, string, struct{}) error {
			mailed.Store(true)
			return nil
		})
		fn.On(depot, fn.Source[parcel]("shop"), func(c *fn.Call, _, _ parcel) { c.Effect("mail", nil) })
		depot.Schedule("every 1s", "notify", "tick")

		spans := startReceiver(t)
		replicas := []*replica{start(w, shop), start(w, depot)}
		const trace, caller = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
		w.expect("{}", "shop.buy.o1", "", "traceparent", "00-"+trace+"-"+caller+"-01")
		w.eventually("the mail is sent", mailed.Load)
		for _, r := range replicas {
			r.stop() // exports the remaining spans
		}
		spans.mu.Lock()
		defer spans.mu.Unlock()
		// A change that only takes actions is an event too.
		if diff := cmp.Diff([]string{
			"shop.buy",
			"  depot on shop",
			"  depot.notify",
			"  shop.charge",
			"    shop.paid",
			"      depot on shop",
			"      shop.ship",
			"        depot on shop",
			"        shop send depot.reserve",
			"          depot.reserve",
			"          shop.shipped",
			"            depot on shop",
			"              depot.mail",
			"  shop.charge!",
		}, spans.tree(trace, caller)); diff != "" {
			t.Error(diff)
		}
		if !slices.ContainsFunc(spans.spans, func(s *tracepb.Span) bool { return s.Name == "depot.notify" && s.ParentSpanId == nil }) {
			t.Error("no tick has begun a trace")
		}
		if slices.ContainsFunc(spans.spans, func(s *tracepb.Span) bool { return strings.Contains(s.String(), "secret") }) {
			t.Error("a span holds the text of an error")
		}
	})
}
