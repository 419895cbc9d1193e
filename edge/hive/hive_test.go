package hive

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// limit bounds every wait. It is generous because some tests run in real time.
//
// Tests whose commands exit by themselves run in fake time: the clock stands still while a command
// runs. Tests of commands that hang or get signals need real time.
const limit = 30 * time.Second

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// declared builds a declaration from a list such as "a:up b:paused".
func declared(agents string) []byte {
	var fields []string
	for _, a := range strings.Fields(agents) {
		name, state, _ := strings.Cut(a, ":")
		fields = append(fields, fmt.Sprintf(`%q:{"state":%q}`, name, state))
	}
	return []byte(`{"agents":{` + strings.Join(fields, ",") + `}}`)
}

// host is a running hive, with a directory in which its commands record their calls.
type host struct {
	t     *testing.T
	dir   string
	stop  func() // stops the hive and waits for it
	ended chan struct{}
}

// run starts hive h1. Its command writes a line to the file "done" for each change, and fails while there is a file named
// "broken".
func run(t *testing.T, url string) *host {
	t.Helper()
	h := &host{t: t, dir: t.TempDir(), ended: make(chan struct{})}
	command := fmt.Sprintf(`cd %q && if [ -e broken ]; then echo no disk >&2; exit 3; fi; echo "$MUSTER_HIVE $MUSTER_AGENT $MUSTER_STATE" >> done`, h.dir)
	log := slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Name: t.Name(), Dial: runtime.URL(url), Log: log})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		Run(ctx, Config{Name: "h1", OnChange: command, Bus: bus, Log: log})
		close(h.ended)
	}()
	h.stop = func() {
		cancel()
		select {
		case <-h.ended:
		case <-time.After(limit):
			t.Fatal("the hive does not stop")
		}
	}
	t.Cleanup(func() {
		h.stop()
		end, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		if err := bus.Close(end); err != nil {
			t.Error(err)
		}
	})
	return h
}

// calls lists the recorded commands, sorted by agent name.
func (h *host) calls() string {
	b, err := os.ReadFile(filepath.Join(h.dir, "done"))
	if err != nil && !os.IsNotExist(err) {
		h.t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	slices.Sort(lines)
	return strings.ReplaceAll(strings.Join(lines, ", "), "h1 ", "")
}

// expectCalls waits until exactly these commands have been recorded, and clears the record.
func (h *host) expectCalls(want string) {
	h.t.Helper()
	natstest.Eventually(h.t, limit, "the commands are "+want, func() bool { return h.calls() == want })
	if err := os.Remove(filepath.Join(h.dir, "done")); err != nil && !os.IsNotExist(err) {
		h.t.Fatal(err)
	}
}

// setBroken makes the hive's command fail or succeed.
func (h *host) setBroken(broken bool) {
	h.t.Helper()
	file := filepath.Join(h.dir, "broken")
	err := os.Remove(file)
	if broken {
		err = os.WriteFile(file, nil, 0o600)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// buckets gives a test direct access to the buckets of declarations and reports.
type buckets struct {
	t                *testing.T
	wanted, reported jetstream.KeyValue
}

// openBuckets creates the buckets on a running server, with their production settings.
func openBuckets(t *testing.T, url string) buckets {
	t.Helper()
	bus, err := runtime.Connect(runtime.Options{Name: "maker", Dial: runtime.URL(url), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	bus.Bucket(runtime.Wanted)
	bus.Bucket(runtime.Reported)
	t.Cleanup(func() {
		end, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		if err := bus.Close(end); err != nil {
			t.Error(err)
		}
	})
	js, err := jetstream.New(natstest.Connect(t, url))
	if err != nil {
		t.Fatal(err)
	}
	b := buckets{t: t}
	natstest.Eventually(t, limit, "the buckets exist", func() bool {
		var err1, err2 error
		b.wanted, err1 = js.KeyValue(context.Background(), wire.BucketWanted)
		b.reported, err2 = js.KeyValue(context.Background(), wire.BucketReported)
		return err1 == nil && err2 == nil
	})
	return b
}

// declare stores a declaration and returns its revision.
func (b buckets) declare(hive string, record []byte) (revision uint64) {
	b.t.Helper()
	natstest.Eventually(b.t, limit, "the declaration is stored", func() (ok bool) {
		var err error
		revision, err = b.wanted.Put(context.Background(), hive, record)
		return err == nil
	})
	return revision
}

// report returns the declaration revision of the last report, its agents as in describeAgents, and
// the report's own revision.
func (b buckets) report() (seen uint64, agents string, revision uint64) {
	e, err := b.reported.Get(context.Background(), "h1")
	if err != nil {
		return 0, "", 0
	}
	var r wire.Report
	if err := json.Unmarshal(e.Value(), &r); err != nil {
		b.t.Fatalf("report %s: %v", e.Value(), err)
	}
	if since := time.Since(r.ReportedAt); since < -time.Minute || since > time.Minute || r.ReportedAt.Location() != time.UTC {
		b.t.Errorf("reported at %v", r.ReportedAt)
	}
	return r.WantedRevision, describeAgents(r), e.Revision()
}

// describeAgents lists the agents of a report in the form "a:up b:unknown(exit status 1)".
func describeAgents(r wire.Report) string {
	var out []string
	for name, a := range r.Agents {
		s := name + ":" + string(a.State)
		if a.Error != "" {
			s += "(" + a.Error + ")"
		}
		out = append(out, s)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// waitForReport waits for a report with this declaration revision and these agents.
func (b buckets) waitForReport(seen uint64, agents string) {
	b.t.Helper()
	natstest.Eventually(b.t, limit, fmt.Sprintf("revision %d, %s is reported", seen, agents), func() bool {
		s, a, _ := b.report()
		return s == seen && a == agents
	})
}

func TestHive_FollowsItsDeclaration(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Reserve(t)
		h := run(t, node.URL()) // before there is a server
		node.Up()
		b := openBuckets(t, node.URL())
		b.waitForReport(0, "") // without a declaration, the hive reports and changes nothing

		one := b.declare("h1", []byte(`{"agents":{"a":{"state":"up","cpu":2},"b":{"state":"paused"}},"note":1}`))
		h.expectCalls("a up, b paused")
		b.waitForReport(one, "a:up b:paused")

		two := b.declare("h1", declared("a:up b:up"))
		b.waitForReport(two, "a:up b:up")
		h.expectCalls("b up") // only the agent that changed

		b.declare("h2", declared("a:destroyed b:destroyed")) // another hive
		b.declare("h1", []byte(`{"agents":{"a":{"state":"destr`))
		if err := b.wanted.Delete(context.Background(), "h1"); err != nil {
			t.Fatal(err)
		}
		if err := b.wanted.Purge(context.Background(), "h1"); err != nil {
			t.Fatal(err)
		}
		three := b.declare("h1", declared("a:up b:up c:up"))
		b.waitForReport(three, "a:up b:up c:up")
		h.expectCalls("c up") // the updates in between changed nothing

		node.Restart()
		four := b.declare("h1", declared("a:paused b:up c:up"))
		b.waitForReport(four, "a:paused b:up c:up")
		h.expectCalls("a paused")

		if err := b.wanted.Delete(context.Background(), "h1"); err != nil {
			t.Fatal(err)
		}
		h.stop()
		b.waitForReport(four, "a:paused b:up c:up") // the last report remains
		h.expectCalls("")

		again := run(t, node.URL()) // nothing is declared any more
		five := b.declare("h1", declared("b:up"))
		b.waitForReport(five, "b:up")
		again.expectCalls("b up") // a new process reapplies the declaration
	})
}

func TestHive_FailingCommandIsReportedAndRetried(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b := openBuckets(t, node.URL())
		h := run(t, node.URL())
		h.setBroken(true)
		one := b.declare("h1", declared("a:up"))
		b.waitForReport(one, "a:unknown(exit status 3: no disk)")
		h.setBroken(false)
		b.waitForReport(one, "a:up")
		h.expectCalls("a up")
	})
}

// A hive that starts during a JetStream outage still reads its last report afterwards, and so
// destroys the predecessor's data.
func TestHive_DestroysAPredecessorAfterAJetStreamOutage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var disabled atomic.Bool
		node := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.JetStream = !disabled.Load() })) // a cluster's JetStream cannot be disabled in one step
		b := openBuckets(t, node.URL())
		h := run(t, node.URL())
		one := b.declare("h1", declared("a:up"))
		b.waitForReport(one, "a:up")
		h.stop()
		two := b.declare("h1", declared("a:destroyed"))
		b.declare("h1", fmt.Appendf(nil, `{"agents":{"a":{"state":"up","replaces":%d}}}`, two))

		disabled.Store(true)
		node.Restart()
		logs, did := &logBuffer{}, filepath.Join(t.TempDir(), "did")
		startHive(t, node.URL(), `echo "$MUSTER_STATE" >>`+did, logs)
		natstest.Eventually(t, limit, "the hive logs that its last report is unreadable", func() bool { return strings.Contains(logs.String(), "last report") })
		disabled.Store(false)
		node.Restart()
		natstest.Eventually(t, limit, "the predecessor is destroyed before the new agent starts", func() bool {
			text, err := os.ReadFile(did)
			return err == nil && string(text) == "destroyed\nup\n"
		})
	})
}

func TestHive_RepeatsItsReport(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b := openBuckets(t, node.URL())
		h := run(t, node.URL())
		one := b.declare("h1", declared("a:up"))
		b.waitForReport(one, "a:up")
		time.Sleep(time.Minute) // reports are more frequent just after a change
		for range 3 {
			before := b.last().ReportedAt
			time.Sleep(time.Until(before.Add(wire.ReportEvery * 3 / 2)))
			if gap := b.last().ReportedAt.Sub(before); gap != wire.ReportEvery {
				t.Errorf("%v between two reports, want %v", gap, wire.ReportEvery)
			}
		}
		if got := b.last().Features; !slices.Equal(got, agentconfig.Features()) {
			t.Errorf("the report lists the features %v", got)
		}
		b.waitForReport(one, "a:up")
		h.expectCalls("a up")
	})
}

// The hive logs failing reports once, however often it retries, and logs the recovery.
func TestHive_LogsFailingReportsOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		js, err := jetstream.New(natstest.Connect(t, node.URL()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: wire.BucketWanted}); err != nil { // the bucket for reports is missing
			t.Fatal(err)
		}
		var tries atomic.Int32
		if _, err := natstest.Connect(t, node.URL()).Subscribe(wire.KeySubject(wire.BucketReported, "h1"), func(m *nats.Msg) {
			answer := `{"error":{"code":503,"description":"no room"}}`
			if tries.Add(1) > 3 {
				answer = `{"stream":"KV_muster_reported","seq":1}`
			}
			if err := m.Respond([]byte(answer)); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
		logs := &logBuffer{}
		bus, err := runtime.Connect(runtime.Options{Name: t.Name(), Dial: runtime.URL(node.URL()), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			Run(ctx, Config{Name: "h1", Bus: bus, Log: slog.New(slog.NewTextHandler(logs, nil))})
		}()
		natstest.Eventually(t, limit, "a report is stored", func() bool { return strings.Contains(logs.String(), "reports are stored again") })
		cancel()
		<-ended
		if err := bus.Close(context.Background()); err != nil {
			t.Error(err)
		}
		if n := strings.Count(logs.String(), "report not stored"); n != 1 {
			t.Errorf("logged %d times in %d attempts:\n%s", n, tries.Load(), logs)
		}
	})
}

// logBuffer is a log that can be read while it is written.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
