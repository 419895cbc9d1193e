package hosting

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/server/builtin"
	"muster/internal/testing/guesttest"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/ask"
	"muster/runtime/natstest"
	"muster/wire"
)

const patience = 30 * time.Second

func TestMain(m *testing.M) {
	natstest.Parallel(4) // the tests mostly wait
	os.Exit(m.Run())
}

// world is a server with the built-in functions that hosting needs, and a host whose replicas stop quickly.
type world struct {
	*Host
	t       *testing.T
	nc      *nats.Conn
	metrics *prometheus.Registry
}

func newWorld(t *testing.T, idleAfter time.Duration) *world {
	t.Parallel()
	server, log := natstest.StartOne(t), slog.New(slog.DiscardHandler)
	w := &world{t: t, nc: natstest.Connect(t, server.URL()), metrics: prometheus.NewRegistry()}
	w.Host = New(Config{Cluster: Alone(server.Server()), Dir: t.TempDir(), Log: log, IdleAfter: idleAfter})
	bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(server.URL()), Replicas: 1, Log: log})
	w.check(err)
	fns := builtin.Serving(builtin.Process{Bus: bus, Log: log, Hosts: w.Host}, []string{wire.Registry, wire.File, wire.Secret})
	var services []*runtime.Service
	for _, fn := range fns {
		s, err := bus.Serve(t.Context(), fn, w.metrics)
		w.check(err)
		services = append(services, s)
	}
	w.metrics.MustRegister(w.Host)
	w.check(w.Start(bus))
	t.Cleanup(func() {
		<-w.Stop()
		_, _ = bus.Stop(context.Background(), services...), bus.Close(context.Background())
	})
	return w
}

func (w *world) check(err error) {
	if w.t.Helper(); err != nil {
		w.t.Fatal(err)
	}
}

// request repeats a request while its error is retryable, as on a loaded machine.
func (w *world) request(subject string, body []byte, reply any) (err error) {
	id := map[string]string{wire.HeaderRequestID: nats.NewInbox()[7:]}
	natstest.Eventually(w.t, patience, "a final reply to "+subject, func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		err = ask.Send(ctx, w.nc, "muster."+subject, id, wire.Raw(body), reply)
		return err == nil || !isTransient(err)
	})
	return err
}

// call returns a reply, or the text of an error.
func (w *world) call(subject, body string) string {
	var reply jsontext.Value
	if err := w.request(subject, []byte(body), &reply); err != nil {
		return err.Error()
	}
	return string(reply)
}

// await returns the deployment of f once no node has anything left to do.
func (w *world) await(function string, condition func(wire.FunctionNode) bool) (d wire.Deployment) {
	w.t.Helper()
	natstest.Eventually(w.t, patience, "the node's state of "+function, func() bool {
		d = wire.Deployment{}
		w.check(w.request("registry.deployment."+function, nil, &d))
		return d.Pending == 0 && d.Nodes[0].Step == "" && condition(d.Nodes[0])
	})
	return d
}

func isAny(wire.FunctionNode) bool    { return true }
func isIdle(n wire.FunctionNode) bool { return n.State == wire.NodeIdle }

// deploy returns the refusal, if there is one.
func (w *world) deploy(function, fields string) string {
	w.t.Helper()
	module := guesttest.Bundle(w.t, `export default { name: "`+function+`", `+fields+` }`)
	digest := fmt.Sprintf("%x", sha256.Sum256(module))
	w.check(w.request("file.begin."+digest, fmt.Appendf(nil, `{"size":%d}`, len(module)), nil))
	w.check(w.request("file.put."+digest+".0", module, nil))
	w.check(w.request("registry.deploy."+function, []byte(`{"sha256":"`+digest+`"}`), nil))
	return w.await(function, isAny).Refusal
}

func (w *world) mustDeploy(function, fields string) {
	if w.t.Helper(); w.deploy(function, fields) != "" {
		w.t.Fatal(w.await(function, isAny).Refusal)
	}
}

// awaitChange waits until a function's history has text. Unlike a request, that starts no replica.
func (w *world) awaitChange(function, text string) {
	w.t.Helper()
	natstest.Eventually(w.t, patience, "a change with "+text, func() bool { return strings.Contains(w.call("registry.history."+function, ""), text) })
}

const counter = `ops: { add(c, r) { r.n = (r.n ?? 0) + 1; return r } }`

func TestEveryKindOfWorkStartsAnIdleFunction(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 600*time.Millisecond)
	w.mustDeploy("other", counter)
	w.call("registry.grant.f", `{"events":["other"],"subjects":["git.*"]}`)
	w.mustDeploy("f", `subjects: { "git.*": "note" }, on: { other: (c) => c.send("f.note", { by: "reaction" }, "k") },
		ops: { note(c, r, { by }) { r.by = by }, later: (c) => c.setTimer("t", 3000, "note", { by: "timer" }) }`)
	for _, work := range []struct {
		by    string
		cause func()
	}{
		{"request", func() { w.call("f.note.k", `{"by":"request"}`) }},
		{"trigger", func() {
			w.check(w.nc.Publish("muster.trigger.f.note.k", []byte(`{"specversion":"1.0","id":"1","source":"/test","type":"t","data":{"by":"trigger"}}`)))
		}},
		{"subject", func() { w.check(w.nc.Publish("git.k", []byte(`{"by":"subject"}`))) }},
		{"reaction", func() { w.call("other.add.k", "") }},
		{"timer", func() { w.call("f.later.k", "") }},
	} {
		w.await("f", isIdle)
		work.cause()
		w.awaitChange("f", `"by":"`+work.by+`"`)
	}
	w.await("f", isIdle)
	if status := w.call("registry.status.f", ""); !strings.Contains(status, `"state":"healthy"`) || !strings.Contains(status, `"replicas":1`) {
		t.Errorf("an idle function's status is %s", status)
	}
}

func TestSchedulesAndExpiryStartAnIdleFunction(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 300*time.Millisecond)
	w.mustDeploy("ticks", counter+`, schedules: [{ when: "every 3s", op: "add", key: "k" }]`)
	w.mustDeploy("cache", counter+`, expire: 3000`)
	w.call("cache.add.k", "")
	w.await("cache", isIdle)
	w.await("ticks", isIdle)
	w.awaitChange("cache", `"deleted":true`)
	w.awaitChange("ticks", `"n":2`)
}

// The pauses straddle the time after which the replica stops.
func TestStartsAndStopsLoseNoRequestAndNoCount(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 20*time.Millisecond)
	w.mustDeploy("f", counter+`, reads: { get: (c, r) => r }`)
	const rounds, callers = 40, 3
	for round := range rounds {
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				if reply, err := w.nc.Request("muster.f.get.k", nil, patience); err != nil || string(reply.Data) != "{}" && !strings.Contains(string(reply.Data), `"retryable":true`) {
					t.Errorf("round %d: %v, %v", round, reply, err)
				}
			})
		}
		all.Wait()
		<-time.After(time.Duration(round) * 2 * time.Millisecond)
	}
	w.await("f", isIdle)
	families, err := w.metrics.Gather()
	w.check(err)
	var counted float64
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "muster_requests_total" && m.GetLabel()[0].GetValue() == "f" {
				counted += m.GetCounter().GetValue()
			}
		}
	}
	if counted != rounds*callers {
		t.Errorf("the metrics count %v requests, want %d", counted, rounds*callers)
	}
}

func TestAVersionMustReadTheRecords(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 0)
	w.mustDeploy("f", counter)
	w.call("f.add.k", "")
	const asText = `record: { properties: { n: { type: "string" } } }, ops: { add(c, r) { r.n += "!"; return r } }`
	for fields, want := range map[string]string{
		asText: `that of the key "k" does not fit the record's schema: field n must be of the type string`,
		asText + `, upgrades: { 2: (old) => old.a.b }`: "cannot be upgraded: it threw TypeError at index.ts:1; see its log",
	} {
		if refusal := w.deploy("f", fields); !strings.Contains(refusal, want) {
			t.Errorf("%s is refused with %q", fields, refusal)
		}
	}
	w.mustDeploy("f", asText+`, upgrades: { 2: (old) => ({ n: "#" + old.n }) }`)
	if view, added := w.call("f.view.k", ""), w.call("f.add.k", ""); !strings.Contains(view, `{"n":"#1"}`) || added != `{"n":"#1!"}` {
		t.Errorf("after the upgrade, view gives %s and add %s", view, added)
	}
	w.call("registry.rollback.f", "")
	if d := w.await("f", isAny); d.Live != 2 || !strings.Contains(d.Refusal, "has version 2, and this build has version 1") {
		t.Errorf("a rollback over converted records leaves %+v", d)
	}
}

func TestAnUnreadableDeploymentKeepsServingAndIsNotOverwritten(t *testing.T) {
	w := newWorld(t, 0)
	w.mustDeploy("f", counter)
	_, err := w.nc.Request(wire.KeySubject(wire.BucketDeployments, "f"), []byte("junk"), patience)
	w.check(err)
	for _, subject := range []string{"registry.status.f", "registry.list", "registry.rollback.f", "registry.remove.f", "registry.grant.f"} {
		if reply := w.call(subject, ""); !strings.Contains(reply, wire.BucketDeployments) {
			t.Errorf("%s gives %s", subject, reply)
		}
	}
	natstest.Eventually(t, patience, "the node has read it", func() bool { return len(w.all()[0].state().Problems) > 0 })
	if reply := w.call("f.add.k", ""); reply != `{"n":1}` {
		t.Error(reply)
	}
}

func TestModulesAreKeptUntilTheFunctionIsRemoved(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 300*time.Millisecond)
	w.call("secret.set.key", "value")
	w.call("registry.grant.f", `{"secrets":["key"]}`)
	w.mustDeploy("f", counter+`, secrets: ["key"]`)
	digest := w.await("f", isIdle).Versions[0].SHA256
	for _, subject := range []string{"file.remove." + digest, "secret.remove.key"} {
		if reply := w.call(subject, ""); !strings.Contains(reply, "InUse") || !strings.Contains(reply, "function f") {
			t.Errorf("%s gives %s", subject, reply)
		}
	}
	w.check(os.RemoveAll(w.Dir))
	if reply := w.call("f.add.k", ""); reply != `{"n":1}` {
		t.Errorf("without the node's copy: %s", reply)
	}
	if reply := w.call("registry.remove.f", ""); !strings.Contains(reply, `"changed":true`) || strings.Contains(w.call("registry.list", ""), `"f"`) {
		t.Errorf("the removal gives %s", reply)
	}
	if _, err := w.nc.Request("muster.f.add.k", nil, time.Second); err == nil || !strings.Contains(w.call("file.remove."+digest, ""), `"changed":true`) {
		t.Error("the function still answers, or keeps its module")
	}
	natstest.Eventually(t, patience, "the copy is deleted", func() bool { left, _ := os.ReadDir(w.Dir); return len(left) == 0 })
	w.mustDeploy("f", counter+`, secrets: ["key"]`)
	if reply := w.call("f.add.k", ""); reply != `{"n":2}` {
		t.Errorf("deployed again: %s", reply)
	}
}

func TestALostModuleShowsInStatusAndKeepsNoWithdrawnGrant(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 300*time.Millisecond)
	w.call("registry.grant.f", `{"sends":["other.add"]}`)
	w.mustDeploy("f", counter)
	digest := w.await("f", isIdle).Versions[0].SHA256
	w.check(os.RemoveAll(w.Dir))
	if status := w.call("registry.status.f", ""); !strings.Contains(status, "has lost its copy of the module") {
		t.Errorf("without a copy: %s", status)
	}
	w.await("f", func(n wire.FunctionNode) bool { return len(n.Problems) == 0 })
	w.call("file.remove."+digest, `{"force":true}`)
	w.check(os.RemoveAll(w.Dir))
	natstest.Eventually(t, patience, "status shows that requests would fail", func() bool {
		return strings.Contains(w.call("registry.status.f", ""), "its module is not stored any more")
	})
	w.call("registry.grant.f", "{}")
	w.await("f", func(n wire.FunctionNode) bool { return n.Version == 0 })
	w.mustDeploy("f", counter)
	w.await("f", func(n wire.FunctionNode) bool { return n.Version == 1 && len(n.Problems) == 0 })
}

func TestAnEditedScheduleDisappears(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 0)
	w.mustDeploy("f", counter+`, schedules: [{ when: "0 0 1 1 *", op: "add", key: "k" }]`)
	natstest.Eventually(t, patience, "the tick is stored", func() bool { return strings.Contains(w.call("registry.status.f", ""), "0 0 1 1") })
	w.mustDeploy("f", counter+`, schedules: [{ when: "0 0 2 2 *", op: "add", key: "k" }]`)
	natstest.Eventually(t, patience, "only the new tick is left", func() bool {
		status := w.call("registry.status.f", "")
		return strings.Contains(status, "0 0 2 2") && !strings.Contains(status, "0 0 1 1")
	})
}

func TestRemoveLeavesOtherReplicasRunning(t *testing.T) {
	tier.Slow(t)
	w := newWorld(t, 0)
	w.mustDeploy("f", counter)
	w.call("registry.report.f", `{"replica":"own","version":"0.0.0"}`)
	if reply := w.call("registry.remove.f", ""); !strings.Contains(reply, `"changed":true`) {
		t.Error(reply)
	}
	if info, err := w.nc.Request(wire.APIConsumerInfo(wire.StreamTriggers, wire.DurableTriggers("f")), nil, patience); err != nil || strings.Contains(string(info.Data), `"error"`) {
		t.Errorf("its consumer is gone: %v", err)
	}
}

func TestWarnings_OmitWhatAGuestHasWritten(t *testing.T) {
	var out strings.Builder
	log := slog.New(warnings{slog.NewTextHandler(&out, nil)}).With("function", "f")
	log.Info("routine")
	log.Warn("failed", "message", "quoted", "cause", wire.Errorf("Full", "quoted").WithStatus(503), "other", wire.Errorf(wire.Unavailable, "no bucket"))
	if got := out.String(); strings.Contains(got, "routine") || strings.Contains(got, "quoted") || !strings.Contains(got, "cause=Full") || !strings.Contains(got, "no bucket") {
		t.Error(got)
	}
}

func TestLog_KeepsTheEndAndSaysWhatIsMissing(t *testing.T) {
	var log guestLog
	w := &lineWriter{log: &log, version: 1}
	fmt.Fprint(w, "a\x1b[2J", "b\r\n", strings.Repeat("x", 3*maxLogLine), "\n")
	first := log.after(0, "n")
	if len(first) != 2 || first[0].Text != "a?[2Jb" || len(first[1].Text) > maxLogLine+3 {
		t.Fatalf("%.200v", first)
	}
	for i := range 2 * maxLogLines {
		fmt.Fprintln(w, i)
	}
	rest := log.after(first[1].Time.UnixNano(), "n")
	if len(rest) != maxLogLines+1 || !strings.Contains(rest[0].Text, "discarded") || log.after(rest[maxLogLines].Time.UnixNano(), "n") != nil {
		t.Errorf("%d lines follow, from %v", len(rest), rest[0])
	}
}
