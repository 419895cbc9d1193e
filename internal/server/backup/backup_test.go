package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/reserve"
	"muster/internal/server/users"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

const bucket = "KV_muster_test"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// startWithBucket starts a server with a bucket that keeps two values for each key.
func startWithBucket(t *testing.T) (*nats.Conn, jetstream.JetStream) {
	nc := natstest.Connect(t, natstest.StartOne(t).URL())
	js := must(jetstream.New(nc))
	must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: bucket, Subjects: []string{"k.*"}, MaxMsgsPerSubject: 2, AllowRollup: true, AllowMsgTTL: true}))
	return nc, js
}

func storeOf(node *natstest.Node) Store { return Store{node.Store(), server.DEFAULT_GLOBAL_ACCOUNT} }

// restored restores a backup into a new server, and returns the bucket there.
func restored(t *testing.T, backup []byte) (*nats.Conn, jetstream.Stream) {
	node := natstest.StartOne(t)
	nc := natstest.Connect(t, node.URL())
	to := Target{Store: storeOf(node), Conn: nc, Replicas: 1, Storage: 1 << 30, Log: slog.New(slog.DiscardHandler)}
	if err := must(Open(bytes.NewReader(backup))).Restore(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	return nc, must(must(jetstream.New(nc)).Stream(t.Context(), bucket))
}

func messagesOf(t *testing.T, nc *nats.Conn) (all []string) {
	for m := must(nextMessage(t.Context(), nc, bucket, 0)); m != nil; m = must(nextMessage(t.Context(), nc, bucket, m.Seq)) {
		all = append(all, fmt.Sprintf("%d %s %d %v %q", m.Seq, m.Subject, m.Time.UnixNano(), must(decodeHeader(m.Header)), m.Data))
	}
	return all
}

func TestRoundTrip(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc, js := startWithBucket(t)
		must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OTHER_APP"}))
		must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "MUSTER_EMPTY"}))
		for i := range 5 {
			must(js.PublishMsg(t.Context(), &nats.Msg{Subject: fmt.Sprint("k.", i/3), Data: []byte{0xff, byte(i)}, Header: nats.Header{"ce-id": {"é", "b"}}}))
		}
		must(js.Publish(t.Context(), "k.large", bytes.Repeat([]byte("x"), 900<<10)))
		must(js.Publish(t.Context(), "k.expired", nil, jetstream.WithMsgTTL(time.Second)))
		time.Sleep(5 * time.Second)

		var file bytes.Buffer
		summary := must(Write(t.Context(), &file, nc, Cluster{Directory: users.Page{Users: []users.User{{Role: "hive:h1"}}}}))
		if summary != (Summary{Streams: 2, Messages: 5, Users: 1}) {
			t.Errorf("summary %+v", summary)
		}
		second, stream := restored(t, file.Bytes())
		if want := must(Open(bytes.NewReader(file.Bytes()))).Sizes().Bytes(); int64(stream.CachedInfo().State.Bytes) != want {
			t.Errorf("the restore takes %d bytes, and was predicted to take %d", stream.CachedInfo().State.Bytes, want)
		}
		if diff := cmp.Diff(messagesOf(t, nc), messagesOf(t, second)); diff != "" || stream.CachedInfo().State.LastSeq != 7 {
			t.Errorf("last sequence %d, messages (-original +restored):\n%.2000s", stream.CachedInfo().State.LastSeq, diff)
		}
	})
}

func TestRestore_KeepsAQuota(t *testing.T) {
	nc, js := startWithBucket(t)
	config := must(js.Stream(t.Context(), bucket)).CachedInfo().Config
	config.MaxBytes = 4 << 20
	reserve.SetQuota(&config, 50<<20)
	must(js.UpdateStream(t.Context(), config))
	var backup bytes.Buffer
	must(Write(t.Context(), &backup, nc, Cluster{}))
	_, stream := restored(t, backup.Bytes())
	if got, want := reserve.UsageOf(stream.CachedInfo()), (reserve.Usage{Limit: 4 << 20, Quota: 50 << 20}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestRestore_PendingTriggersDisplaceNoDeadLetter(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc, js := startWithBucket(t)
		for stream, subject := range map[string]string{wire.StreamDead: "muster.dead.f.op.k", wire.StreamTriggers: "muster.trigger.f.op.k"} {
			must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: stream, Subjects: []string{subject}, MaxBytes: 100 << 10}))
			must(js.Publish(t.Context(), subject, make([]byte, 60<<10)))
		}
		var file bytes.Buffer
		must(Write(t.Context(), &file, nc, Cluster{}))
		second, _ := restored(t, file.Bytes())
		if dead := must(must(jetstream.New(second)).Stream(t.Context(), wire.StreamDead)).CachedInfo(); dead.State.Msgs != 2 || dead.Config.MaxBytes <= 0 {
			t.Errorf("%d dead letters, and the limit is %d", dead.State.Msgs, dead.Config.MaxBytes)
		}
	})
}

// interrupting calls f once, after the backup has written its first megabyte.
type interrupting struct {
	bytes.Buffer
	f func()
}

func (w *interrupting) Write(p []byte) (int, error) {
	if w.f != nil && w.Len() > 1<<20 {
		w.f()
		w.f = nil
	}
	return w.Buffer.Write(p)
}

// While the backup runs, it loses its consumer, one key loses its whole unread history, and one that
// was read is erased.
func TestWrite_WhileKeysChange(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		nc, js := startWithBucket(t)
		put := func(ctx context.Context, key, value string, header nats.Header) {
			must(js.PublishMsg(ctx, &nats.Msg{Subject: "k." + key, Data: []byte(value), Header: header}))
		}
		put(t.Context(), "erased", "old", nil)
		noise := make([]byte, 900<<10)
		for i := range 40 { // more than the backup reads ahead
			must(rand.Read(noise))
			put(t.Context(), fmt.Sprint(i), string(noise), nil)
		}
		put(t.Context(), "hot", "old", nil)
		file := &interrupting{f: func() {
			for name := range must(js.Stream(t.Context(), bucket)).ConsumerNames(t.Context()).Name() { // as if its server had died
				must(0, js.DeleteConsumer(t.Context(), bucket, name))
			}
			put(t.Context(), "erased", "", nats.Header{jetstream.MsgRollup: {jetstream.MsgRollupSubject}})
			put(t.Context(), "hot", "newer", nil)
			put(t.Context(), "hot", "newest", nil)
		}}
		must(Write(t.Context(), file, nc, Cluster{}))
		_, stream := restored(t, file.Bytes())
		if m, err := stream.GetLastMsgForSubject(t.Context(), "k.hot"); err != nil || string(m.Data) != "newest" {
			t.Errorf("the hot key: %v", err)
		}
		if _, err := stream.GetMsg(t.Context(), 1); err == nil {
			t.Error("the erased value is back")
		}
	})
}

const example = `{"muster_backup":{"version":1,"id":"x"}}
{"user":{"role":"hive:h1","key":"K"}}
{"stream":{"name":"KV_muster_test"}}
{"message":{"subject":"k.a","seq":2}}
{"last_seq":3}
{"end":true}
`

func compressed(text string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	must(io.WriteString(w, text))
	w.Close()
	return b.Bytes()
}

func TestOpen_RefusesDamage(t *testing.T) {
	whole := compressed(example)
	must(Open(bytes.NewReader(whole)))
	for i := range whole {
		if _, err := Open(bytes.NewReader(whole[:i])); err == nil {
			t.Errorf("the first %d of %d bytes are accepted", i, len(whole))
		}
	}
	for old, replacement := range map[string]string{
		`"version":1`: `"version":3`, `{"end":true}`: ``, `{"last_seq":3}`: `{"last_seq":1}`, `"seq":2`: `"seq":2,"hdrs":"eA=="`, `KV_muster_test`: `OTHER`,
		"true}\n": "true}\n{}\n", `muster_test`: `muster_/../../x`, `"last_seq":3`: `"last_seq":9223372036854775811`, `"subject":"`: `"subject":". `,
		`{"end"`: `{"stream":{"name":"KV_muster_test"}}` + "\n" + `{"last_seq":0}` + "\n" + `{"end"`,
	} {
		if _, err := Open(bytes.NewReader(compressed(strings.Replace(example, old, replacement, 1)))); err == nil {
			t.Errorf("%q in place of %q is accepted", replacement, old)
		}
	}
}

func FuzzOpen(f *testing.F) {
	f.Add(example)
	f.Fuzz(func(t *testing.T, text string) {
		file, err := Open(bytes.NewReader(compressed(text)))
		if err != nil {
			return
		}
		for _, s := range file.streams {
			if s.state.Msgs > 0 && s.state.Msgs-1 > s.state.LastSeq-s.state.FirstSeq {
				t.Errorf("inconsistent state %+v", s.state)
			}
		}
	})
}
