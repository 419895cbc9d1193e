package call

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/serve"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestCall_UnreadableRecordIsAFault(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		nc := natstest.Connect(t, node.URL())
		if _, err := nc.Request(wire.KeySubject(wire.BucketWanted, "h1"), []byte(`junk`), 5*time.Second); err != nil {
			t.Fatal(err)
		}
		r := muster.Run("call", "--nats", node.URL(), "declare.view.h1")
		if r.Code != cli.Fault || !strings.Contains(r.Out, `"error_code":"CorruptRecord"`) {
			t.Errorf("got %+v, want CorruptRecord and exit %d", r, cli.Fault)
		}
	})
}

func TestCall_DeletedBucketIsUnavailable(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		nc := natstest.Connect(t, node.URL())
		if _, err := nc.Request("$JS.API.STREAM.DELETE."+wire.BucketStream(wire.BucketWanted), nil, 5*time.Second); err != nil {
			t.Fatal(err)
		}
		r := muster.Run("call", "--nats", node.URL(), "declare.set.h1.atlas", `{"state":"up"}`)
		if r.Code != cli.Unavailable || !strings.Contains(r.Out, `"error_code":"Unavailable"`) {
			t.Errorf("got %+v, want Unavailable and exit %d", r, cli.Unavailable)
		}
	})
}

func TestCall_NoServerOrReplyIsUnavailable(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := muster.Run("call", "--nats", natstest.Reserve(t).URL(), "declare.view.h1")
		if r.Code != cli.Unavailable || r.Out != "" || !strings.Contains(r.Err, "connect to NATS") {
			t.Errorf("no server: %+v, want exit %d and the cause", r, cli.Unavailable)
		}

		node := natstest.Start(t, natstest.WithoutJetStream())
		nc := natstest.Connect(t, node.URL())
		asked := make(chan *nats.Msg, 1)
		if _, err := nc.ChanSubscribe("muster.declare.set.h1.mute", asked); err != nil {
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		begin := time.Now()
		r = muster.Run("call", "--nats", node.URL(), "--timeout", "50ms", "--id", "try-1", "declare.set.h1.mute", `{"state":"up"}`)
		if r.Code != cli.Unavailable || r.Out != "" || !strings.Contains(r.Err, "may or may not have been applied") {
			t.Errorf("no reply: %+v, want exit %d and an unknown outcome", r, cli.Unavailable)
		}
		if took := time.Since(begin); took != 50*time.Millisecond+time.Second { // the function has a second to report its timeout
			t.Errorf("no answer took %v", took)
		}
		msg := <-asked
		if msg.Header.Get(wire.HeaderTimeout) != "50ms" || msg.Header.Get(wire.HeaderRequestID) != "try-1" || string(msg.Data) != `{"state":"up"}` {
			t.Errorf("sent %v %s", msg.Header, msg.Data)
		}
	})
}

// JetStream replies for the triggers stream, even when that stream is full.
func TestCall_FailsIfATriggerIsNotStored(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = 4096 }))
		js, err := jetstream.New(natstest.Connect(t, node.URL()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: wire.StreamTriggers, Subjects: []string{"muster.trigger.>"}}); err != nil {
			t.Fatal(err)
		}
		trigger := func(size int) clitest.Result {
			return muster.Run("call", "--nats", node.URL(), "trigger.declare.set.h1.atlas", `{"x":"`+strings.Repeat("x", size)+`"}`)
		}
		if r := trigger(5000); r.Code != cli.OK {
			t.Errorf("the stream has room: %+v", r)
		}
		if r := trigger(1); r.Code != cli.Unavailable || !strings.Contains(r.Out, `"stream":"MUSTER_TRIGGERS"`) {
			t.Errorf("the stream is full: %+v, want exit %d", r, cli.Unavailable)
		}
	})
}

func TestCall_NotPermitted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) {
			o.Users = []*server.User{{Username: "reader", Password: "pw", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Allow: []string{"muster.declare.view.>"}},
			}}}
		}))
		url := strings.Replace(node.URL(), "//", "//reader:pw@", 1)
		begin := time.Now()
		r := muster.Run("call", "--nats", url, "--timeout", "20s", "declare.set.h1.atlas", `{"state":"up"}`)
		if r.Code != cli.Refused || r.Out != "" || !strings.Contains(strings.ToLower(r.Err), "permissions violation") {
			t.Errorf("got %+v, want exit %d and the cause", r, cli.Refused)
		}
		if took := time.Since(begin); took > 0 {
			t.Errorf("took %v: the command waited for a reply to a denied request", took)
		}
		if r := muster.Run("call", "--nats", node.URL(), "declare.view.h1"); r.Code != cli.Unavailable {
			t.Errorf("without user: %+v, want exit %d", r, cli.Unavailable)
		}
	})
}

func TestCall_Interrupted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream())
		nc := natstest.Connect(t, node.URL())
		asked, err := nc.SubscribeSync("muster.declare.set.h1.mute")
		if err != nil {
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		r := muster.Start(t, "call", "--nats", node.URL(), "--timeout", "60s", "declare.set.h1.mute", `{"state":"up"}`)
		if _, err := asked.NextMsg(20 * time.Second); err != nil {
			t.Fatal(err)
		}
		if code := r.Stop(t); code != cli.Interrupted || !strings.Contains(r.Err.String(), "interrupted") {
			t.Errorf("exit %d, want %d: %s", code, cli.Interrupted, &r.Err)
		}
	})
}

func TestCall_InterruptedWhileReadingInput(t *testing.T) {
	in, producer := io.Pipe()
	defer producer.Close()
	ctx, cancel := context.WithCancel(t.Context())
	r, code := &clitest.Running{}, make(chan int, 1)
	go func() {
		code <- muster(ctx, []string{"call", "declare.set.h1.atlas", "-f", "-"}, cli.Streams{In: in, Out: &r.Out, Err: &r.Err})
	}()
	if _, err := producer.Write([]byte("{")); err != nil { // returns once the command has read it
		t.Fatal(err)
	}
	cancel()
	select {
	case got := <-code:
		if got != cli.Interrupted || !strings.Contains(r.Err.String(), "nothing was sent") {
			t.Errorf("exit %d, want %d: %s", got, cli.Interrupted, &r.Err)
		}
	case <-time.After(time.Minute):
		t.Error("the command still waits for the rest of its input")
	}
}

func TestCall_BodyTooLargeForTheServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream(), natstest.MaxPayload(4096))
		body := `{"state":"` + strings.Repeat("x", 5000) + `"}`
		r := muster.RunIn(body, "call", "--nats", node.URL(), "declare.set.h1.atlas", "-f", "-")
		if r.Code != cli.Refused || !strings.Contains(r.Err, "5012 bytes") {
			t.Errorf("got %+v, want exit %d and the size", r, cli.Refused)
		}
	})
}

// muster is a program with this package's call command, and serve for the tests that need a server.
var muster = clitest.Of[struct {
	Serve serve.Command `cmd:""`
	Call  Command       `cmd:""`
}](kong.Vars(builtin.Vars()))

func TestMain(m *testing.M) { clitest.Main(m, nil) }
