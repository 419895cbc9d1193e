package ingress

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

// The examples from the documentation of GitHub and from the libraries of Standard Webhooks.
var (
	gitHubSecret, gitHubBody = "It's a Secret to Everybody", "Hello, World!"
	gitHubHeader             = http.Header{gitHubID: {"d1"}, gitHubSignature: {"sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"}}

	standardSecret, standardBody, standardTime = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", `{"test": 2432232314}`, time.Unix(1614265330, 0)
	standardHeader                             = http.Header{
		standardID: {"msg_p5jXN8AQM9LWM0D4loKWxJek"}, standardStamp: {"1614265330"}, standardSignature: {"v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="},
	}
)

func sign(key, text string) []byte {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

func TestVerify(t *testing.T) {
	with := func(h http.Header, name string, values ...string) http.Header {
		h = h.Clone()
		h[name] = values
		return h
	}
	const refused, messageID = "Unauthenticated", "msg_p5jXN8AQM9LWM0D4loKWxJek"
	for name, c := range map[string]struct {
		header       http.Header
		body, secret string
		age          time.Duration
		want         string // the id, or the error's code
	}{
		"github":               {gitHubHeader, gitHubBody, gitHubSecret, 0, "d1"},
		"secret from echo":     {gitHubHeader, gitHubBody, gitHubSecret + "\n", 0, "d1"},
		"other body":           {gitHubHeader, gitHubBody + " ", gitHubSecret, 0, refused},
		"other secret":         {gitHubHeader, gitHubBody, "x", 0, refused},
		"empty signature":      {with(gitHubHeader, gitHubSignature, "sha256="), gitHubBody, gitHubSecret, 0, refused},
		"truncated signature":  {with(gitHubHeader, gitHubSignature, "sha256=757107ea"), gitHubBody, gitHubSecret, 0, refused},
		"empty secret":         {with(gitHubHeader, gitHubSignature, fmt.Sprintf("sha256=%x", sign("", ""))), "", "\n", 0, refused},
		"no id":                {with(gitHubHeader, gitHubID), gitHubBody, gitHubSecret, 0, "InvalidRequest"},
		"standard":             {standardHeader, standardBody, standardSecret, clockTolerance, messageID},
		"without prefix":       {standardHeader, standardBody, standardSecret[6:], 0, messageID},
		"several signatures":   {with(standardHeader, standardSignature, "v1a,AAAA v1,AAAA "+standardHeader.Get(standardSignature)), standardBody, standardSecret, 0, messageID},
		"other version":        {with(standardHeader, standardSignature, "v2"+standardHeader.Get(standardSignature)[2:]), standardBody, standardSecret, 0, refused},
		"other id":             {with(standardHeader, standardID, "msg_2"), standardBody, standardSecret, 0, refused},
		"other timestamp":      {with(standardHeader, standardStamp, "1614265331"), standardBody, standardSecret, 0, refused},
		"old":                  {standardHeader, standardBody, standardSecret, clockTolerance + time.Second, refused},
		"from the future":      {standardHeader, standardBody, standardSecret, -clockTolerance - time.Second, refused},
		"secret is not base64": {with(standardHeader, standardSignature, "v1,"+base64.StdEncoding.EncodeToString(sign("", messageID+".1614265330."))), "", "!", 0, refused},
	} {
		got, err := verify(c.header, []byte(c.body), [][]byte{[]byte(c.secret)}, standardTime.Add(c.age))
		if err != nil {
			got = string(wire.AsError(err).Code)
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func FuzzVerify(f *testing.F) {
	f.Add(standardHeader.Get(standardSignature), standardHeader.Get(standardStamp), standardBody, true)
	f.Add(gitHubHeader.Get(gitHubSignature), "", gitHubBody, false)
	f.Fuzz(func(t *testing.T, signature, stamp, body string, isStandard bool) {
		h := http.Header{gitHubID: {"a"}, standardID: {"a"}, standardStamp: {stamp}, gitHubSignature: {signature}}
		if isStandard {
			h.Set(standardSignature, signature)
		}
		if _, err := verify(h, []byte(body), [][]byte{[]byte("nothing is signed with this")}, standardTime); err == nil {
			t.Error("a delivery was accepted")
		}
	})
}

// deliverSigned sends a delivery in GitHub's scheme.
func (w *world) deliverSigned(status int, want, path, secret, body string, headers ...string) {
	w.t.Helper()
	w.expect(status, want, "POST "+path, body, append(headers, "X-GitHub-Delivery: d1", fmt.Sprintf("X-Hub-Signature-256: sha256=%x", sign(secret, body)))...)
}

func TestWebhooks_NeedTheSecretOfTheirOp(t *testing.T) {
	for _, hasTokens := range []bool{false, true} {
		t.Run(fmt.Sprint("tokens=", hasTokens), func(t *testing.T) {
			inWorld(t, hasTokens, func(w *world) {
				const body = `{"item":"a","unknown":null}`
				w.token = ""
				w.deliverSigned(503, "muster secret set webhook-shop", "/shop/hook/k", "", body)
				w.ask("muster.secret.set.webhook-shop", "s1")
				w.deliverSigned(401, "does not match", "/shop/hook/k", "forged", body)
				for _, path := range []string{"/shop/buy/k", "/shop/sell/k", "/other/hook/k", "/shop/list", "/openapi.json"} {
					w.deliverSigned(401, "not that of a webhook", path, "s1", body)
				}
				w.deliverSigned(400, "field item is required", "/shop/hook/k", "s1", `{}`)
				w.deliverSigned(400, "content type", "/shop/hook/k", "s1", `payload=%7B%7D`)
				w.deliverSigned(413, "TooLarge", "/shop/hook/k", "s1", strings.Repeat(" ", 1<<20))
				w.deliverSigned(200, "{}", "/shop/hook/k", "s1", body, "X-GitHub-Event: ping")
				w.deliverSigned(401, "does not match", "/shop/hook/k", "forged", body, "X-GitHub-Event: ping")
				w.expectStored()

				w.deliverSigned(202, "d1", "/shop/hook/k?from=github", "s1", body, "Host: hooks.example.org", "X-Forwarded-For: 192.0.2.1")
				event, now := `{"specversion":"1.0","id":"e","source":"/ci","type":"t","data":`+body+`}`, time.Now().Unix()
				w.expect(202, "m1", "POST /shop/hook/k", event, "Content-Type: application/cloudevents+json", "webhook-id: m1", fmt.Sprint("webhook-timestamp: ", now),
					"webhook-signature: v1,"+base64.StdEncoding.EncodeToString(sign("s1", fmt.Sprint("m1.", now, ".", event))))
				w.expectStored("shop.hook.k /webhook d1 "+body, "shop.hook.k /webhook m1 "+body)
			})
		})
	}
}

func TestWebhooks_AcceptThePreviousSecretUntilItIsRemoved(t *testing.T) {
	inWorld(t, false, func(w *world) {
		expect := func(statuses map[string]int) {
			w.t.Helper()
			time.Sleep(cacheLifetime)
			for secret, status := range statuses {
				w.deliverSigned(status, "", "/shop/hook/k", secret, `{"item":"a"}`)
			}
		}
		for _, secret := range []string{"s1", "s2", "s3"} {
			w.ask("muster.secret.set.webhook-shop", secret)
		}
		expect(map[string]int{"s1": 401, "s2": 202, "s3": 202})
		w.ask("muster.secret.remove.webhook-shop", "")
		expect(map[string]int{"s3": 503})
		w.ask("muster.secret.set.webhook-shop", "s4")
		expect(map[string]int{"s3": 401, "s4": 202})
	})
}
