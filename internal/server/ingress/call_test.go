package ingress

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/server/enrol"
	"muster/runtime"
	"muster/wire"
)

func TestCall_BecomesOneRequest(t *testing.T) {
	inWorld(t, false, func(w *world) {
		w.serveShop(echo)
		for _, key := range []string{"k", "10.0.0.7", "::1", "a/b", "..", "a//b/", "*", ">", "é"} {
			w.expect(200, "muster.shop.buy."+wire.EscapeKey(key)+" {}\n", "POST /shop/buy/"+key, "{}")
		}
		w.expect(200, "muster.shop.buy."+wire.EscapeKey("a b?%/")+"\n", "POST /shop/buy/a%20b%3F%25%2F", "")
		w.expect(200, "muster.shop.buy.k once {}", "POST /shop/buy/k", "{}", "Idempotency-Key: once")
		w.expect(200, "muster.shop.buy.k once {}", "POST /shop/buy/k", "{}", `Idempotency-Key: "once"`)
		w.expect(200, "muster.shop.buy.k "+wire.TriggerID("", "order 7/a")+" {}", "POST /shop/buy/k", "{}", "Idempotency-Key: order 7/a")
		w.expect(200, "muster.shop.new-op.k\n", "POST /shop/new-op/k", "") // the stored definition may be an older version's
		w.expect(200, "muster.shop.view.quote.k\n", "GET /shop/quote/k", "")
		w.expect(200, `muster.shop.view.quote.k {"count":7,"item":"7","tags":[1,2]}`, "GET /shop/quote/k?item=7&count=7&tags=[1,2]", "")
		w.expect(200, "muster.shop.view.k\n", "GET /shop/view/k", "")
		w.expect(200, "muster.shop.list\n", "GET /shop/list", "")

		w.serveShop(func(m *nats.Msg) {
			_ = m.Respond([]byte(m.Header.Get("traceparent") + m.Header.Get("Muster-Hops") + "."))
		})
		w.expect(200, "trace.", "POST /shop/buy/k", "", "traceparent: trace", "Muster-Hops: 3")
		w.expectStored()
	})
}

func TestCall_PassesOnOnlyValidStatuses(t *testing.T) {
	inWorld(t, false, func(w *world) {
		w.serveShop(func(m *nats.Msg) {
			_ = m.RespondMsg(&nats.Msg{Header: nats.Header{wire.HeaderErrorCode: {string(m.Data)}, "Set-Cookie": {"a=b"}}, Data: []byte("own")})
		})
		if h, _ := w.expect(429, "own", "POST /shop/buy/k", "429"); h.Get("Set-Cookie") != "" || h.Get("Content-Type") != "application/json" {
			w.t.Errorf("the headers are %v", h)
		}
		for _, status := range []string{"101", "302", "1000", "x"} {
			w.expect(500, "invalid status", "POST /shop/buy/k", status)
		}
	})
}

func TestCall_RefusesMistakes(t *testing.T) {
	inWorld(t, false, func(w *world) {
		for _, c := range []struct {
			status     int
			want, line string
		}{
			{404, "custom function", "POST /declare/remove/h1"}, {404, "custom function", "GET /secret/list"}, {404, "custom function", "OPTIONS *"},
			{404, "custom function", "POST /registry/define/shop"}, {404, "custom function", "POST /trigger/shop/buy"},
			{404, "/FUNCTION/OP/KEY", "POST /shop/private_pay/k"}, {404, "/FUNCTION/OP/KEY", "POST /shop/buy"}, {404, "/FUNCTION/OP/KEY", "GET /"},
			{404, "/FUNCTION/OP/KEY", "POST /shop/buy.k/k"}, {404, "is not known", "POST /other/buy/k"}, {404, "has no op sell", "POST /shop/sell/k"},
			{400, "not a valid key", "POST /shop/buy/"}, {400, "not a valid key", "POST /shop/buy/a%0D%0Ab"},
			{400, "not a valid key", "POST /shop/buy/%FF"}, {400, "not a valid key", "POST /shop/buy/" + strings.Repeat("k", 257)},
			{400, "%3F", "POST /shop/buy/k?item=x"}, {400, "must appear once", "GET /shop/quote/k?item=a&item=b"},
			{405, `"allow":"POST"`, "GET /shop/buy/k"}, {405, `"allow":"POST"`, "GET /shop/buy/k?item=x"},
			{405, `"allow":"GET"`, "POST /shop/list"}, {405, `"allow":"GET, POST"`, "DELETE /shop/buy/k"},
			{503, "no replica of shop", "POST /shop/buy/k"},
		} {
			w.expect(c.status, c.want, c.line, "")
		}
		w.expect(400, "has no body", "GET /shop/quote/k", "{}")
		w.expect(400, "not be empty", "POST /shop/buy/k", "{}", "Idempotency-Key:")
		w.expect(400, "appear once", "POST /shop/buy/k", "{}", "Idempotency-Key: a", "Idempotency-Key: b")
		w.expectStored()
	})
}

func TestCall_WithoutAReplyHasAnUnknownOutcome(t *testing.T) {
	inWorld(t, false, func(w *world) {
		w.serveShop(func(*nats.Msg) {})
		defer w.takes(replyTimeout)()
		w.receive(w.connect(w.request("POST /shop/buy/k", "")), 504, `"outcome":"unknown"`)
	})
}

func TestWithoutTokens_OnlyLocalProgramsAreServed(t *testing.T) {
	inWorld(t, false, func(w *world) {
		w.serveShop(echo)
		for _, header := range []string{"Host: 127.0.0.1:80", "Host: [::1]:80", "Host: LOCALHOST", "Sec-Fetch-Site: none"} {
			w.expect(200, "", "GET /shop/list", "", header)
		}
		for _, header := range []string{
			"Host: example.org", "Host: localhost.example.org", "Origin: https://example.org", "Origin: null", "Sec-Fetch-Site: cross-site",
			"X-Forwarded-For: 192.0.2.1", "Forwarded: for=192.0.2.1",
		} {
			w.expect(403, "has no tokens", "POST /shop/buy/k", `{"item":"a"}`, header, "Prefer: respond-async")
		}
		w.expectStored()
	})
}

func TestWithoutTokens_ARejectedUserIsNamed(t *testing.T) {
	inWorld(t, false, func(w *world) {
		w.config.Dial = func(options ...nats.Option) (*nats.Conn, error) {
			return runtime.URL(w.url)(append(options, nats.UserInfo("caller", "wrong"))...)
		}
		w.listen()
		time.Sleep(time.Second)
		w.expect(503, "check --ingress-context", "POST /shop/buy/k", "")
	})
}

func TestTokens_ReachOnlyTheirFunction(t *testing.T) {
	inWorld(t, true, func(w *world) {
		w.serveShop(echo)
		w.expect(200, "muster.shop.buy.k", "POST /shop/buy/k", "", "Host: example.org")
		w.expect(403, "may not publish to muster.shop.view.k", "GET /shop/view/k", "")
		w.expect(403, "may not publish to muster.other.buy.k", "POST /other/buy/k", "")
		good := w.token
		for token, want := range map[string]string{
			"": "--bearer", "nonsense": "begins with mu1_bearer_", good[:len(good)-1]: "typo", good + "a": "typo", w.newToken(""): "unknown or revoked",
		} {
			w.token = token
			h, body := w.expect(401, want, "POST /shop/buy/k", `{"item":"a"}`, "Prefer: respond-async")
			if h.Get("WWW-Authenticate") != "Bearer" || strings.Contains(body, good[len(enrol.BearerPrefix):][:20]) {
				w.t.Errorf("the refusal is %v %s", h, body)
			}
		}
		w.token = w.newToken("operator:ann")
		w.expect(403, "role caller", "POST /shop/buy/k", "")
		if w.dials != 1 {
			w.t.Errorf("%d connections were made for one valid token", w.dials)
		}
		w.token = w.newToken("caller:other")
		w.expect(403, "for the function other", "GET /shop/openapi.json", "")
		w.expect(403, "for the function other", "POST /shop/buy/k", `{"item":"a"}`, "Prefer: respond-async")

		w.mu.Lock()
		clear(w.roles)
		w.mu.Unlock()
		w.token = good
		w.expect(401, "revoked", "POST /shop/buy/k", "") // although its connection is still open
		w.expectStored()
	})
}

func TestTokens_ReconnectAfterTheirConnectionIsClosed(t *testing.T) {
	inWorld(t, true, func(w *world) {
		s, err := w.sessions.acquire(w.token, "")
		must(w.t, err)
		w.serveShop(func(*nats.Msg) { s.nc.Close() })
		w.expect(503, `"outcome":"unknown"`, "POST /shop/buy/k", "")
		w.serveShop(echo)
		w.expect(200, "muster.shop.buy.k", "POST /shop/buy/k", "")
	})
}

func TestSessions_EvictTheLongestUnused(t *testing.T) {
	c, inUse, oldest := newSessions(nil), &session{users: 1}, &session{released: time.Unix(1, 0)}
	c.add(tokenHash{1}, inUse)
	c.add(tokenHash{2}, oldest)
	for i := range maxSessions - 2 {
		if c.add(tokenHash{3, byte(i), byte(i >> 8)}, &session{released: time.Unix(2, 0)}) != nil {
			t.Fatal("a session was evicted before the cache was full")
		}
	}
	if evicted := c.add(tokenHash{4}, &session{users: 1}); evicted != oldest || len(c.byToken) != maxSessions {
		t.Errorf("%d sessions remain, and %+v was evicted", len(c.byToken), evicted)
	}
}

// FuzzRequest checks that no path reaches another subject than that of its op and key, and that no query
// or token causes a panic.
func FuzzRequest(f *testing.F) {
	f.Add("/shop/buy/10.0.0.7", "item=7&tags=[1]", "mu1_bearer_su")
	f.Add("/shop/list", "%ff=%ff", "mu1_bearer_")
	d, err := newDefinition("shop", shop("1.0.0"))
	must(f, err)
	f.Fuzz(func(t *testing.T, path, query, token string) {
		if target, err := parseTarget(path); err == nil && target.key != "" {
			tokens := strings.Split(target.subject("POST"), ".")
			key, _ := wire.UnescapeKey(tokens[len(tokens)-1])
			typed, _ := url.PathUnescape(strings.SplitN(strings.TrimPrefix(path, "/"), "/", 3)[2])
			if len(tokens) != 4 || key != typed || strings.ContainsAny(target.subject("GET"), "*> \t\r\n") {
				t.Errorf("%q has the subject %q", path, tokens)
			}
		}
		if body, err := queryBody(query, d.Ops["quote"].Request); err == nil {
			_ = checkBody(body, d.ops["quote"].rules())
		}
		if key, err := enrol.ParseBearer(token); err == nil && key.Public == "" {
			t.Errorf("%q has no key", token)
		}
	})
}
