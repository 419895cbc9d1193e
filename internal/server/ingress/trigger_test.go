package ingress

import (
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/runtime/spec"
	"muster/wire"
)

const async = "Prefer: wait=1, Respond-Async"

func TestTriggers_AreStoredWhileTheFunctionIsDown(t *testing.T) {
	inWorld(t, true, func(w *world) {
		h, _ := w.expect(202, `{"source":"/http/caller.shop","id":"a"}`, "POST /shop/buy/::1", `{"item":"x","count":null}`, async, "Idempotency-Key: a")
		if h.Get("Preference-Applied") != "respond-async" {
			w.t.Errorf("the headers are %v", h)
		}
		w.expect(202, `"id":"b 1"`, "POST /shop/buy/k", `{"item":"y"}`, "ce-specversion: 1.0", "ce-id: b%201", "ce-source: /ci", "ce-type: t", "Content-Type: application/json")
		w.expect(202, `"id":"c"`, "POST /shop/buy/k", `{"specversion":"1.0","id":"c","source":"/ci","type":"t","data":{"item":"z"}}`,
			"Content-Type: application/cloudevents+json; charset=utf-8")
		w.expectStored(`shop.buy.=3A=3A1 /http/caller.shop a {"item":"x","count":null}`, `shop.buy.k /ci b 1 {"item":"y"}`, `shop.buy.k /ci c {"item":"z"}`)
	})
}

func TestTriggers_AreCheckedFirst(t *testing.T) {
	inWorld(t, true, func(w *world) {
		for body, want := range map[string]string{
			``: "field item is required", `{"item":7}`: "field item must be", `{"item":"a","colour":1}`: "field colour", `{"item":"a","count":10}`: "at most 9",
			`{"item":"a","tags":[1,"x"]}`: "field tags[1]", `{"item":"a"`: "not valid JSON", `[]`: "object", `{"item":"a","item":"b"}`: "twice",
			`{"item":"a","tags":` + strings.Repeat("[", 9999): "nested",
		} {
			w.expect(400, want, "POST /shop/buy/k", body, async)
		}
		w.expect(400, "changes nothing", "POST /shop/quote/k", `{"item":"a"}`, async)
		w.expect(404, "no op sell", "POST /shop/sell/k", `{"item":"a"}`, async)
		w.expect(400, "attribute", "POST /shop/buy/k", `{"item":"a"}`, "ce-specversion: 1.0", "ce-id: 1")
		for _, source := range []string{"/webhook", "/http/caller.shop.ann", "/muster/fn/shop"} {
			w.expect(400, "Muster's own", "POST /shop/buy/k", `{"item":"a"}`, "ce-specversion: 1.0", "ce-id: 1", "ce-type: t", "ce-source: "+source)
		}
		w.expect(400, "batches", "POST /shop/buy/k", `[]`, "Content-Type: application/cloudevents-batch+json")
		w.expect(400, "field item is required", "POST /shop/buy/k", `{"specversion":"1.0","id":"c","source":"/ci","type":"t"}`, "Content-Type: application/cloudevents+json")
		w.expectStored()
	})
}

func TestTriggers_AreNotAcceptedUnlessStored(t *testing.T) {
	inWorld(t, true, func(w *world) {
		js, err := jetstream.New(w.nc)
		must(w.t, err)
		stream, err := js.Stream(w.t.Context(), wire.StreamTriggers)
		must(w.t, err)
		config := stream.CachedInfo().Config
		config.MaxBytes = 1
		_, err = js.UpdateStream(w.t.Context(), config)
		must(w.t, err)
		w.expect(503, "maximum bytes", "POST /shop/buy/k", `{"item":"a"}`, async)
	})
}

func TestDefinitions_FollowTheLastVersionToStart(t *testing.T) {
	inWorld(t, false, func(w *world) {
		older, newer := shop("1.0.0"), shop("2.0.0", spec.Op{Name: "sell", Changes: true})
		sell := func(status int) { w.t.Helper(); w.expect(status, "", "POST /shop/sell/k", `{"item":"a"}`, async) }
		w.define(newer, true)
		w.define(older, false) // before the new replica's first report
		sell(202)
		time.Sleep(custom.DefineInterval)
		w.ask(custom.ReportSubject("shop"), `{"replica":"new","version":"2.0.0"}`)
		w.define(older, false)
		sell(202)
		time.Sleep(custom.DefineInterval) // the new replica has died
		sell(202)
		w.define(older, false)
		sell(404)

		w.ask("muster.registry.remove.shop", "")
		time.Sleep(cacheLifetime)
		w.expect(404, "is not known", "POST /shop/buy/k", `{"item":"a"}`, async)
		w.serveShop(func(m *nats.Msg) { _ = m.Respond(newer) }) // a released function, which only has the op schema
		sell(202)
		w.serveShop(nil)
		w.define(newer, false)
		sell(202)
	})
}

func TestDefinitions_AreNotTrusted(t *testing.T) {
	inWorld(t, false, func(w *world) {
		for want, schemas := range map[string]string{
			"begins with webhook": string(shop("2", spec.Op{Name: "guess", Changes: true, WebhookSecret: "db"})),
			"invalid name":        string(shop("2", spec.Op{Name: "a.b"})),
			"lacks a schema":      `{"function":"shop","ops":{"a":{}}}`,
			"malformed":           `{"function":"other"}`,
			"TooLarge":            string(shop(strings.Repeat("2", custom.MaxDefinition))),
		} {
			reply, err := w.nc.Request("muster.registry.define.shop", []byte(`{"starting":true,"schemas":`+schemas+`}`), time.Minute)
			if must(w.t, err); !strings.Contains(string(reply.Data), want) {
				w.t.Errorf("the reply is %s, want %s", reply.Data, want)
			}
		}
		time.Sleep(cacheLifetime)
		w.expect(200, `"version": "1.0.0"`, "GET /shop/openapi.json", "")
	})
}

func TestDefinitions_LeaveLargePatternsToTheFunction(t *testing.T) {
	for pattern, isChecked := range map[string]bool{"^a{1000}$": true, "^(abcd){1000}$": false} {
		d, err := newDefinition("shop", []byte(`{"function":"shop","ops":{"a":{"reply":{},
			"request":{"type":"object","properties":{"code":{"type":"string","pattern":"`+pattern+`"}}}}}}`))
		must(t, err)
		rules := d.ops["a"].rules()
		if err := checkBody([]byte(`{"code":"x"}`), rules); (err != nil) != isChecked {
			t.Errorf("a mismatch with %s: %v", pattern, err)
		}
		if checkBody([]byte(`{"code":1}`), rules) == nil {
			t.Errorf("the type is not checked beside %s", pattern)
		}
	}
}

func TestOpenAPI_DescribesWhatTheCallerMayUse(t *testing.T) {
	for _, hasTokens := range []bool{false, true} {
		t.Run(map[bool]string{false: "local", true: "token"}[hasTokens], func(t *testing.T) {
			inWorld(t, hasTokens, func(w *world) {
				_, text := w.expect(200, `"openapi": "3.1.0"`, "GET /openapi.json", "")
				var d document
				must(w.t, json.Unmarshal([]byte(text), &d))
				buy, quote, hook := d.Paths["/shop/buy/{customer}"]["post"], d.Paths["/shop/quote/{customer}"]["get"], d.Paths["/shop/hook/{customer}"]["post"]
				if _, hasView := d.Paths["/shop/view/{customer}"]; hasView == hasTokens || (len(buy.Security) == 1) != hasTokens || (len(hook.Security) == 3) != hasTokens {
					w.t.Errorf("the document does not match the access: %s", text)
				}
				if buy.RequestBody == nil || !isString(buy.RequestBody.Content["application/json"].Schema, "item") || buy.Responses["202"].Content == nil {
					w.t.Errorf("buy is %+v", buy)
				}
				if p := quote.Parameters; len(p) != 4 || p[1].Name != "item" || !p[1].Required || p[2].Schema.Type != "integer" || p[3].Content == nil {
					w.t.Errorf("quote has the parameters %+v", p)
				}
			})
		})
	}
}

func TestTriggers_StayWithinTheirShareOnAnyServer(t *testing.T) {
	inWorld(t, false, func(w *world) {
		js, err := jetstream.New(w.nc)
		must(w.t, err)
		stream, err := js.Stream(w.t.Context(), wire.StreamTriggers)
		must(w.t, err)
		config := stream.CachedInfo().Config
		config.MaxBytes = 100_000
		_, err = js.UpdateStream(w.t.Context(), config)
		must(w.t, err)

		body := `{"item":"a"}` + strings.Repeat(" ", 20_000)
		w.expect(202, "", "POST /shop/buy/k", body, async)
		w.expect(503, "triggers of shop have used up their share", "POST /shop/buy/k", body, async)
	})
}
