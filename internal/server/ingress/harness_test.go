package ingress

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/custom"
	"muster/internal/network"
	"muster/internal/seal"
	"muster/internal/server/builtin"
	"muster/internal/server/enrol"
	"muster/internal/server/pki"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// world is a NATS server with the functions registry and secret, and an ingress. The test plays the
// custom function "shop".
type world struct {
	*Ingress
	t       *testing.T
	url     string
	nc      *nats.Conn
	config  Config
	token   string // is sent with each request, unless it is ""
	stored  *nats.Subscription
	replica *nats.Subscription

	mu    sync.Mutex
	roles map[string]string // by public key
	dials int
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inWorld runs a test in fake time. With tokens, the user "caller" may publish only to the ops of shop.
func inWorld(t *testing.T, hasTokens bool, test func(w *world)) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.StartOne(t, natstest.With(func(o *server.Options) {
			allowed := &server.SubjectPermission{Allow: []string{"muster.shop.>", "muster.trigger.shop.>"}, Deny: []string{"muster.shop.view.*"}}
			o.NoAuthUser, o.Users = "all", []*server.User{{Username: "all"}, {Username: "caller", Password: "-", Permissions: &server.Permissions{Publish: allowed}}}
		})).URL()
		w := &world{t: t, url: url, nc: natstest.Connect(t, url), roles: map[string]string{}}
		w.config = Config{Address: "127.0.0.1:0", Key: seal.NewKey(pki.NewSecret()), Log: slog.New(slog.DiscardHandler), Dial: runtime.URL(url)}
		w.serveBuiltIn()
		if hasTokens {
			w.config.Dial, w.config.Users, w.token = nil, w, w.newToken("caller:shop")
		}
		w.listen()
		w.define(shop("1.0.0"), true)
		var err error
		w.stored, err = w.nc.SubscribeSync(wire.AllTriggers())
		must(t, err)
		must(t, w.nc.Flush())
		test(w)
	})
}

func (w *world) serveBuiltIn() {
	bus, err := runtime.Connect(runtime.Options{Log: w.config.Log, Replicas: 1, Dial: runtime.URL(w.url)})
	must(w.t, err)
	fns := builtin.Serving(builtin.Process{Bus: bus, Log: w.config.Log, Key: w.config.Key}, []string{wire.Secret, wire.Registry})
	var services []*runtime.Service
	for _, f := range fns {
		s, err := bus.Serve(context.Background(), f, prometheus.NewRegistry())
		must(w.t, err)
		services = append(services, s)
	}
	w.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		must(w.t, cmp.Or(bus.Stop(ctx, services...), bus.Close(ctx)))
	})
	natstest.Eventually(w.t, time.Minute, "the functions are ready", func() bool {
		return !slices.ContainsFunc(bus.Checks(w.t.Context(), fns), func(c runtime.Check) bool { return !c.OK })
	})
	w.config.Bus = bus
	w.ask(custom.ReportSubject("shop"), `{"replica":"r","version":"1.0.0","new":true,"stopped":true}`)
}

// listen starts an ingress with w.config.
func (w *world) listen() {
	w.config.Metrics = prometheus.NewRegistry()
	g, err := Listen(w.config)
	must(w.t, err)
	w.Ingress = g
	w.t.Cleanup(func() { must(w.t, g.Shutdown(context.Background())) })
}

// ask sends a NATS request that must succeed.
func (w *world) ask(subject, body string) {
	w.t.Helper()
	reply, err := w.nc.Request(subject, []byte(body), time.Minute)
	if must(w.t, err); reply.Header.Get(wire.HeaderErrorCode) != "" {
		w.t.Fatalf("%s: %s", subject, reply.Data)
	}
}

type order struct {
	Item  string `json:"item"`
	Count int    `json:"count,omitzero" jsonschema:"maximum=9"`
	Tags  []int  `json:"tags,omitzero"`
}

// shop returns the schemas of a version of the function shop, which also has the extra ops.
func shop(version string, extra ...spec.Op) []byte {
	f := spec.Custom("shop", custom.Grants{})
	f.Version = version
	for _, op := range append(extra, spec.Op{Name: "buy", Changes: true}, spec.Op{Name: "quote", ReadOnly: true}, spec.Op{Name: "view"},
		spec.Op{Name: "hook", Changes: true, Lenient: true, WebhookSecret: "webhook-shop"}) {
		op.IDs = []string{"customer"}
		f.Ops = append(f.Ops, op.WithTypes(reflect.TypeFor[order](), reflect.TypeFor[struct{}]()))
	}
	text, _ := json.Marshal(spec.SchemasOf(f), json.Deterministic(true))
	return text
}

func (w *world) define(schemas []byte, isStarting bool) {
	w.t.Helper()
	body, err := json.Marshal(custom.Define{Schemas: schemas, Starting: isStarting})
	must(w.t, err)
	w.ask(custom.ServiceSubject("define", "shop"), string(body))
	time.Sleep(cacheLifetime)
}

// serveShop replaces the function's replica by handle, or stops it if that is nil.
func (w *world) serveShop(handle nats.MsgHandler) {
	var err error
	if w.replica != nil {
		must(w.t, w.replica.Unsubscribe())
	}
	if w.replica = nil; handle != nil {
		w.replica, err = w.nc.Subscribe("muster.shop.>", handle)
	}
	must(w.t, cmp.Or(err, w.nc.Flush()))
}

// echo replies with a request's subject, id and body.
func echo(m *nats.Msg) {
	_ = m.Respond([]byte(strings.Join(strings.Fields(m.Subject+" "+m.Header.Get(wire.HeaderRequestID)+" "+string(m.Data)), " ")))
}

func (w *world) newToken(role string) string {
	key, err := enrol.NewKey()
	must(w.t, err)
	seed, err := key.Seed()
	must(w.t, err)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.roles[key.Public] = role
	return enrol.BearerPrefix + strings.ToLower(string(seed))
}

func (w *world) RoleOf(key, _ string) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.roles[key], nil
}

func (w *world) DialAs(_ enrol.Key, options ...nats.Option) (*nats.Conn, error) {
	w.mu.Lock()
	w.dials++
	w.mu.Unlock()
	return network.ConnectNATS(w.url, append(options, nats.UserInfo("caller", "-"))...)
}

// connect opens a connection to the ingress, and sends text.
func (w *world) connect(text string) net.Conn {
	c, err := network.Dial(w.t.Context(), "tcp", w.listener.Addr().String())
	must(w.t, err)
	w.t.Cleanup(func() { c.Close() })
	_, err = io.WriteString(c, text)
	must(w.t, err)
	return c
}

// head returns the start of a request, without the empty line. line is such as "GET /shop/list".
func (w *world) head(line string, headers ...string) string {
	if w.token != "" {
		headers = append(headers, "Authorization: Bearer "+w.token)
	}
	if !strings.Contains(strings.Join(headers, ""), "Host:") {
		headers = append(headers, "Host: localhost:8080")
	}
	return line + " HTTP/1.1\r\n" + strings.Join(headers, "\r\n") + "\r\n"
}

func (w *world) request(line, body string, headers ...string) string {
	return w.head(line, append(headers, "Content-Length: "+strconv.Itoa(len(body)))...) + "\r\n" + body
}

// receive checks that the next response on c has the status, and want in its body. It returns its headers.
func (w *world) receive(c net.Conn, status int, want string) (header http.Header, body string) {
	w.t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	must(w.t, err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if must(w.t, err); r.StatusCode != status || !strings.Contains(string(text), want) {
		w.t.Errorf("got %d %.500s\nwant %d %s", r.StatusCode, text, status, want)
	}
	return r.Header, string(text)
}

// expect sends a request on a new connection, and checks that the response arrives at once.
func (w *world) expect(status int, want, line, body string, headers ...string) (http.Header, string) {
	w.t.Helper()
	c := w.connect(w.request(line, body, headers...))
	defer c.Close()
	defer w.takes(0)()
	return w.receive(c, status, want)
}

// takes returns a function that checks the time since the call, unless the test runs in real time.
func (w *world) takes(want time.Duration) func() {
	began := time.Now()
	return func() {
		w.t.Helper()
		if got := time.Since(began); network.Replaced() && (got < want || got > want+100*time.Millisecond) {
			w.t.Errorf("it took %v, want %v", got, want)
		}
	}
}

// expectStored checks the triggers since the last call, each as "SUBJECT SOURCE ID BODY".
func (w *world) expectStored(want ...string) {
	w.t.Helper()
	var got []string
	for {
		m, err := w.stored.NextMsg(100 * time.Millisecond)
		if err != nil {
			break
		}
		e, err := trigger.DecodeEvent(m.Header, m.Data)
		must(w.t, err)
		got = append(got, strings.Join([]string{strings.TrimPrefix(m.Subject, "muster.trigger."), e.Source(), e.ID(), string(e.Data())}, " "))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the triggers are %q, want %q", got, want)
	}
}
