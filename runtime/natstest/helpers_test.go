package natstest

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// This file holds the helpers that this package's tests share.

// waitTimeout bounds waits that take milliseconds on an idle machine. It is generous because the
// machine may be busy.
const waitTimeout = 60 * time.Second

// These tests choose their own number of servers, so they ignore NATSTEST_SERVERS.
func init() { setServerCount("1") }

// setServerCount sets NATSTEST_SERVERS. Unlike t.Setenv, it lets the test become parallel afterwards.
func setServerCount(count string) {
	if err := os.Setenv("NATSTEST_SERVERS", count); err != nil {
		panic(err)
	}
}

// ensureBucket returns the named KV bucket, creating it if it does not exist.
func ensureBucket(t *testing.T, nc *nats.Conn, name string, replicas int) jetstream.KeyValue {
	t.Helper()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(waitTimeout))
	if err != nil {
		t.Fatal(err)
	}
	kv, err := js.CreateOrUpdateKeyValue(t.Context(), jetstream.KeyValueConfig{
		Bucket: name, Replicas: replicas, Storage: jetstream.FileStorage,
	})
	if err != nil {
		t.Fatalf("create bucket %s: %v", name, err)
	}
	return kv
}

func put(t *testing.T, kv jetstream.KeyValue, key, value string) {
	t.Helper()
	if _, err := kv.PutString(t.Context(), key, value); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

// eventuallyHas waits until key has the given value. It retries after errors, because reads may
// fail just after a server restart.
func eventuallyHas(t *testing.T, kv jetstream.KeyValue, key, value string) {
	t.Helper()
	Eventually(t, waitTimeout, "key "+key+" reads "+value, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		e, err := kv.Get(ctx, key)
		return err == nil && string(e.Value()) == value
	})
}

// serveEcho replies to each request on subject with the request's payload.
func serveEcho(t *testing.T, nc *nats.Conn, subject string) {
	t.Helper()
	if _, err := nc.Subscribe(subject, func(m *nats.Msg) { _ = m.Respond(m.Data) }); err != nil {
		t.Fatal(err)
	}
	flush(t, nc)
}

func publish(t *testing.T, nc *nats.Conn, subject, data string) {
	t.Helper()
	if err := nc.Publish(subject, []byte(data)); err != nil {
		t.Fatal(err)
	}
}

func flush(t *testing.T, nc *nats.Conn) {
	t.Helper()
	if err := nc.FlushTimeout(waitTimeout); err != nil {
		t.Fatal(err)
	}
}

// expectEcho sends a request to subject and fails the test unless the reply repeats the payload.
func expectEcho(t *testing.T, nc *nats.Conn, subject string) {
	t.Helper()
	m, err := nc.Request(subject, []byte("hello"), waitTimeout)
	if err != nil || string(m.Data) != "hello" {
		t.Fatalf("request %s: %v", subject, err)
	}
}

// fatalRecorder is a testing.TB whose Fatalf records the message and exits the goroutine without
// failing the test.
type fatalRecorder struct {
	testing.TB
	message chan string
}

// captureFatal calls run in a new goroutine and returns the message that run passed to Fatalf, or
// "" if run returned normally. Tests use it to check that a helper fails when it should.
func captureFatal(t *testing.T, run func(t testing.TB)) string {
	t.Helper()
	s := &fatalRecorder{TB: t, message: make(chan string, 1)}
	go func() {
		defer close(s.message)
		run(s)
	}()
	return <-s.message
}

func (s *fatalRecorder) Helper() {}

func (s *fatalRecorder) Fatalf(format string, v ...any) {
	s.message <- fmt.Sprintf(format, v...)
	runtime.Goexit()
}

func contextWithTimeout(t *testing.T, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(t.Context(), d)
}
