package acceptance

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestHTTP runs the examples limiter and webhook behind an ingress.
func TestHTTP(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	limiter, webhook := buildProgram(t, "../examples/limiter"), buildProgram(t, "../examples/webhook")
	for name, test := range map[string]func(t *testing.T){
		"page":    func(t *testing.T) { testHTTPPage(t, limiter, webhook) },
		"webhook": func(t *testing.T) { testWebhookExample(t, webhook) },
		"serve":   func(t *testing.T) { testIngressOfServe(t, limiter) },
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
}

// sendHTTP returns a response's status and body, or 0 and the error. header holds names and values.
func sendHTTP(method, url, body string, header ...string) (int, string) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := (&http.Client{Timeout: startLimit}).Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, strings.TrimSpace(string(text))
}

// expectHTTP checks a response's status. Like a real sender, it repeats a request that fails temporarily.
func expectHTTP(t *testing.T, want int, method, url, body string, header ...string) {
	t.Helper()
	var status int
	var text string
	natstest.Eventually(t, startLimit, "the ingress can serve "+url, func() bool {
		status, text = sendHTTP(method, url, body, header...)
		return status == want || status < http.StatusServiceUnavailable
	})
	if status != want {
		t.Fatalf("%s %s: got %d %s, want %d", method, url, status, text, want)
	}
}

func testWebhookExample(t *testing.T, binary string) {
	const secret, push = "b9Jq7-only-the-ingress-knows", `{"after":"a1","ref":"refs/heads/main","base_ref":null}`
	c := newServerCluster(t, 1, nodePorts(t))
	url := c.start(0, "--ingress", "127.0.0.1:0").ingressURL()
	user, publisher := c.path("webhook.json"), c.path("git.json")
	c.must("login", c.asAdmin("user", "add", "function:webhook", "--subjects", "git.push.*"), "--out", user)
	c.must("login", c.asAdmin("user", "add", "publisher:git", "--subjects", "git.push.*"), "--out", publisher)
	c.asAdmin("secret", "set", "webhook-git", "-f", c.writeFile("value", secret))
	token := c.asAdmin("user", "add", "caller:webhook", "--bearer")
	bearer := []string{"Authorization", "Bearer " + token}
	signed := func(key, id string) []string {
		mac := hmac.New(sha256.New, []byte(key))
		mac.Write([]byte(push))
		return []string{"X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)), "X-GitHub-Delivery", id}
	}
	admin := c.connect(c.admin(0))
	// expectPushes waits until nothing is pending, so that a push too many would show.
	expectPushes := func(repo string, want int) {
		t.Helper()
		natstest.Eventually(t, startLimit, fmt.Sprint(repo, " has ", want, " pushes"), func() bool {
			triggers, err := admin.Request("$JS.API.STREAM.INFO.MUSTER_TRIGGERS", nil, startLimit)
			_, text := sendHTTP("GET", url+"/webhook/show/"+repo, "", bearer...)
			return err == nil && strings.Contains(string(triggers.Data), `"messages":0,`) && text == fmt.Sprintf(`{"pushes":%d,"head":"a1"}`, want)
		})
	}

	replica := startFunction(t, binary, "--context", user)
	natstest.Eventually(t, startLimit, "a delivery is accepted", func() bool {
		status, _ := sendHTTP("POST", url+"/webhook/push/repo", push, signed(secret, "d1")...)
		return status == 202
	})
	expectPushes("repo", 1)
	replica.signal(syscall.SIGTERM)
	replica.waitExit(startLimit)
	expectHTTP(t, 503, "POST", url+"/webhook/push/repo", push, bearer...)
	for _, id := range []string{"d1", "d2", "d2"} {
		expectHTTP(t, 202, "POST", url+"/webhook/push/repo", push, signed(secret, id)...)
	}
	expectHTTP(t, 401, "POST", url+"/webhook/push/repo", push, signed("forged", "d3")...)
	expectHTTP(t, 401, "POST", url+"/webhook/push/repo", push)
	replica = startFunction(t, binary, "--context", user)
	expectPushes("repo", 2)

	if nc := c.connect(publisher); nc.Publish("git.push.repo", []byte(push)) != nil || nc.Flush() != nil {
		t.Fatal("cannot publish")
	}
	expectPushes("repo", 3)

	sender, err := cloudevents.NewClientHTTP(cehttp.WithTarget(url+"/webhook/push/repo"), cehttp.WithHeader(bearer[0], bearer[1]))
	if err != nil {
		t.Fatal(err)
	}
	event := cloudevents.NewEvent()
	event.SetSource("/ci")
	event.SetType("push")
	for _, id := range []string{"e1", "e2"} { // each in both modes
		event.SetID(id)
		if err := event.SetData(cloudevents.ApplicationJSON, map[string]string{"after": "a1"}); err != nil {
			t.Fatal(err)
		}
		binaryMode, structured := sender.Send(cloudevents.WithEncodingBinary(t.Context()), event), sender.Send(cloudevents.WithEncodingStructured(t.Context()), event)
		if !cloudevents.IsACK(binaryMode) || !cloudevents.IsACK(structured) {
			t.Fatalf("the SDK got %v and %v", binaryMode, structured)
		}
	}
	expectPushes("repo", 5)

	for range 2 {
		expectHTTP(t, 200, "POST", url+"/webhook/push/repo", push, append(bearer, "Idempotency-Key", "once: 1")...)
	}
	expectHTTP(t, 409, "POST", url+"/webhook/push/repo", `{"after":"b2"}`, append(bearer, "Idempotency-Key", "once: 1")...)
	expectHTTP(t, 405, "GET", url+"/webhook/push/repo", "", bearer...)
	expectHTTP(t, 403, "GET", url+"/webhook/view/repo", "", bearer...)
	expectHTTP(t, 403, "POST", url+"/limiter/take/k", "", bearer...)
	expectPushes("repo", 6)

	// The node stops under load. Each request then has either a reply or no effect.
	var succeeded atomic.Int64
	var callers sync.WaitGroup
	for i := range 8 {
		callers.Go(func() {
			for status := 200; status != 0; {
				var text string
				if status, text = sendHTTP("POST", url+"/webhook/push/busy", push, append(bearer, "Prefer", []string{"respond-async", ""}[i%2])...); status/100 == 2 {
					succeeded.Add(1)
				} else if status != 0 {
					t.Errorf("while the node stops: %d %s", status, text)
					return
				}
			}
		})
	}
	natstest.Eventually(t, startLimit, "the callers are busy", func() bool { return succeeded.Load() > 50 })
	c.stop(0, syscall.SIGTERM)
	callers.Wait()
	written := filesUnder(t, c.store(0))
	written["the node's log"], written["the function's log"] = c.nodes[0].err.String(), replica.err.String()
	url = c.start(0, "--ingress", "127.0.0.1:0").ingressURL()
	admin = c.connect(c.admin(0))
	expectPushes("busy", int(succeeded.Load()))

	for name, text := range written {
		if seed := strings.TrimPrefix(token, "mu1_bearer_"); strings.Contains(text, secret) || strings.Contains(strings.ToLower(text), seed) {
			t.Errorf("%s holds the secret or the token", name)
		}
	}
	if dead := c.asAdmin("dead", "list"); dead != "" {
		t.Errorf("there are dead letters: %s", dead)
	}
	c.refused(2, "--bearer needs the role caller", "user", "add", "operator", "--bearer")
	c.refused(2, "does not expire", "user", "add", "caller:webhook:b", "--bearer", "--expires", "1h")
	c.refused(2, "for the HTTP ingress", "login", token)
	c.refused(2, "--ingress-key", c.nodeArgs(0, "--ingress", "127.0.0.1:0", "--ingress-cert", "cert.pem")...)
	c.refused(2, "no such file", c.nodeArgs(0, "--ingress", "127.0.0.1:0", "--ingress-cert", "cert.pem", "--ingress-key", "key.pem")...)
}

// testIngressOfServe uses a NATS server with the users of muster perms.
func testIngressOfServe(t *testing.T, binary string) {
	s := startAuthServer(t, "conf", "", "function:all", "function:limiter", "caller:limiter")
	args := s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")
	url := launch(t, append(args, "--ingress", "127.0.0.1:0", "--ingress-context", filepath.Join(s.dir, "caller.limiter.json"))...).ingressURL()
	startFunction(t, binary, s.argsAs("function.limiter")...)
	expectHTTP(t, 200, "POST", url+"/limiter/take/10.0.0.7", "")
	expectHTTP(t, 202, "POST", url+"/limiter/take/10.0.0.7", "", "Prefer", "respond-async")
	expectHTTP(t, 403, "GET", url+"/limiter/view/10.0.0.7", "")
	c := &serverCluster{t: t}
	c.refused(2, "--ingress-context", append(args, "--ingress", "127.0.0.1:0")...)
	c.refused(2, "needs the functions registry and secret", append(args, "--ingress", "127.0.0.1:0", "declare")...)
}
