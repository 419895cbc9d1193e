package fn_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"muster/client"
	"muster/fn"
	"muster/internal/dial"
	"muster/internal/fn/core"
	"muster/internal/fn/host"
	"muster/internal/network"
	"muster/internal/server/builtin"
	"muster/internal/testing/logs"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// waitTimeout is how long a test waits for something that must happen.
const waitTimeout = time.Minute

// world is a NATS server with the built-in functions declare and registry.
type world struct {
	t      *testing.T
	server *natstest.Node
	nc     *nats.Conn // may do anything
	js     jetstream.JetStream
}

// inWorld runs a test in fake time. Of the built-in functions, it serves the registry and those named.
// Each one that idles makes the fake time pass more slowly.
func inWorld(t *testing.T, test func(t *testing.T, w *world), builtIn ...string) {
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.Start(t)
		w := newWorld(t, server, natstest.Connect(t, server.URL(), nats.MaxReconnects(-1)))
		w.serveBuiltIn(dial.Flags{NATS: server.URL()}, builtIn...)
		test(t, w)
	})
}

func newWorld(t *testing.T, server *natstest.Node, nc *nats.Conn) *world {
	js, err := jetstream.New(nc)
	must(t, err)
	return &world{t, server, nc, js}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveBuiltIn serves the registry and the named functions until stop is called or the test ends.
func (w *world) serveBuiltIn(flags dial.Flags, names ...string) (stop func()) {
	log := slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Log: log, Replicas: natstest.Copies(w.server.URL(), 1), Dial: func(o ...nats.Option) (*nats.Conn, error) {
		return flags.Dial(func(*nats.Options) string { return "" }, o...)
	}})
	must(w.t, err)
	fns, metrics := builtin.Serving(builtin.Process{Bus: bus, Log: log}, append(names, wire.Registry)), prometheus.NewRegistry()
	var services []*runtime.Service
	for _, f := range fns {
		s, err := bus.Serve(w.t.Context(), f, metrics)
		must(w.t, err)
		services = append(services, s)
	}
	stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		_ = errors.Join(bus.Stop(ctx, services...), bus.Close(ctx)) // the server may be down
	})
	w.t.Cleanup(stop)
	w.eventually("the built-in functions are ready", func() bool {
		for _, c := range bus.Checks(w.t.Context(), fns) {
			if !c.OK {
				return false
			}
		}
		return true
	})
	return stop
}

func (w *world) eventually(what string, condition func() bool) {
	w.t.Helper()
	natstest.Eventually(w.t, waitTimeout, what, condition)
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// replica is a running replica of a custom function.
type replica struct {
	w     *world
	log   syncBuffer
	proxy *natstest.Proxy
	stop  func() // shuts it down gracefully
}

// launch starts a replica behind its own proxy. context names its NATS user, or is "".
func launch[R any](w *world, f *fn.Function[R], natsContext string) *replica {
	r := &replica{w: w, proxy: natstest.StartProxy(w.t, strings.Split(w.server.URL(), ",")[0])}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		config := host.Config{Flags: dial.Flags{NATS: r.proxy.URL(), Context: natsContext}, HTTP: "127.0.0.1:0", Log: slog.New(slog.NewTextHandler(&r.log, nil)), Out: &r.log}
		if err := host.Run(ctx, core.Of(f), config); err != nil && ctx.Err() == nil {
			w.t.Errorf("run: %v", err)
		}
	}()
	r.stop = func() { cancel(); <-done }
	w.t.Cleanup(func() {
		r.stop()
		logs.Keep(w.t, "a replica", r.log.String())
	})
	return r
}

// start starts a replica without a user, and waits until it is ready.
func start[R any](w *world, f *fn.Function[R]) *replica { return launch(w, f, "").waitReady() }

func (r *replica) waitReady() *replica {
	r.w.t.Helper()
	r.w.eventually("the replica is ready", func() bool { return strings.Contains(r.log.String(), "ready nats=") })
	return r
}

// kill ends the replica without letting it finish anything.
func (r *replica) kill() {
	r.proxy.Cut()
	r.stop()
}

var httpAddress = regexp.MustCompile(`msg=http address=(\S+)`)

// get requests one of the replica's HTTP endpoints.
func (r *replica) get(path string) (status int, body string) {
	r.w.t.Helper()
	r.w.eventually("the replica listens", func() bool { return httpAddress.MatchString(r.log.String()) })
	c := http.Client{Transport: &http.Transport{DialContext: network.Dial, DisableKeepAlives: true}}
	response, err := c.Get("http://" + httpAddress.FindStringSubmatch(r.log.String())[1] + path)
	must(r.w.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(r.w.t, err)
	return response.StatusCode, string(text)
}

// message returns a message. header holds names and values.
func message(subject, body string, header ...string) *nats.Msg {
	m := &nats.Msg{Subject: subject, Data: []byte(body), Header: nats.Header{}}
	for i := 0; i < len(header); i += 2 {
		m.Header.Set(header[i], header[i+1])
	}
	return m
}

// request sends a request to "muster."+subject.
func request(t *testing.T, nc *nats.Conn, subject, body string, header ...string) string {
	t.Helper()
	reply, err := nc.RequestMsg(message("muster."+subject, body, header...), waitTimeout)
	if err != nil {
		t.Fatalf("%s: %v", subject, err)
	}
	return string(reply.Data)
}

// expect checks that the reply to a request contains want.
func (w *world) expect(want, subject, body string, header ...string) {
	w.t.Helper()
	if got := request(w.t, w.nc, subject, body, header...); !strings.Contains(got, want) {
		w.t.Errorf("%s %.80s: got %.300s, want %s", subject, body, got, want)
	}
}

// await waits until the reply to a read contains want.
func (w *world) await(want, subject string) {
	w.t.Helper()
	var got string
	defer func() {
		if w.t.Failed() {
			w.t.Logf("last reply to %s: %.500s", subject, got)
		}
	}()
	w.eventually(subject+" shows "+want, func() bool {
		if m, err := w.nc.Request("muster."+subject, nil, time.Second); err == nil {
			got = string(m.Data)
		}
		return strings.Contains(got, want)
	})
}

// trigger publishes a trigger.
func trigger(t *testing.T, nc *nats.Conn, subject, id, body string, header ...string) {
	t.Helper()
	header = append(header, "ce-specversion", "1.0", "ce-id", id, "ce-source", "/test", "ce-type", "test")
	if ack := request(t, nc, "trigger."+subject, body, header...); !strings.Contains(ack, `"seq"`) {
		t.Fatalf("trigger %s: %s", subject, ack)
	}
}

// messages returns the messages of a stream that match a subject.
func (w *world) messages(stream, subject string) (all []*jetstream.RawStreamMsg) {
	w.t.Helper()
	s, err := w.js.Stream(w.t.Context(), stream)
	must(w.t, err)
	for seq := uint64(1); ; seq = all[len(all)-1].Sequence + 1 {
		m, err := s.GetMsg(w.t.Context(), seq, jetstream.WithGetMsgSubject(subject))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return all
		}
		must(w.t, err)
		all = append(all, m)
	}
}

// stored returns the messages of a function's bucket, except for the seed that its first replica writes.
func (w *world) stored(function string) []*jetstream.RawStreamMsg {
	isSeed := func(m *jetstream.RawStreamMsg) bool { return strings.HasSuffix(m.Subject, "._ids.seed") }
	return slices.DeleteFunc(w.messages("KV_muster_fn_"+function, ">"), isSeed)
}

func (w *world) deadLetters() []*jetstream.RawStreamMsg { return w.messages(wire.StreamDead, ">") }

// awaitDeadLetter waits for the only dead letter, and checks its subject, code and message.
func (w *world) awaitDeadLetter(subject string, code wire.Code, message string) *jetstream.RawStreamMsg {
	w.t.Helper()
	w.eventually("a dead letter", func() bool { return len(w.deadLetters()) > 0 })
	all := w.deadLetters()
	m := all[0]
	if len(all) > 1 || m.Subject != "muster.dead."+subject || m.Header.Get(wire.HeaderDeadCode) != string(code) || !strings.Contains(m.Header.Get(wire.HeaderDeadError), message) {
		w.t.Fatalf("%d dead letters; the first is %s %v", len(all), m.Subject, m.Header)
	}
	return m
}

// replay does what `muster dead replay` does.
func (w *world) replay(m *jetstream.RawStreamMsg) {
	w.t.Helper()
	_, err := w.js.PublishMsg(w.t.Context(), runtime.FromDeadLetter(m.Subject, m.Header, m.Data))
	must(w.t, err)
	s, err := w.js.Stream(w.t.Context(), wire.StreamDead)
	must(w.t, err)
	must(w.t, s.DeleteMsg(w.t.Context(), m.Sequence))
}

// status returns a function's entry in the registry.
func (w *world) status(name string) wire.CustomFunction {
	w.t.Helper()
	list, err := client.Registry(w.nc).List(w.t.Context(), wire.Page{})
	must(w.t, err)
	for _, f := range list.Functions {
		if f.Function == name {
			return f
		}
	}
	return wire.CustomFunction{}
}

// view returns a record, or the zero value if it cannot be read.
func view[R any](w *world, function, key string) R {
	var reply struct {
		Record R `json:"record"`
	}
	if m, err := w.nc.Request(wire.Subject(function, "view", key), nil, time.Second); err == nil {
		must(w.t, json.Unmarshal(m.Data, &reply))
	}
	return reply.Record
}

func key(n int) string { return "k" + strconv.Itoa(n) }
