package acceptance

import (
	"context"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/functions/declare"
	"muster/internal/testing/logs"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// replica serves one function inside the test process, on its own connection.
type replica struct {
	t       testing.TB
	name    string // replaces the function's name in subjects: muster.<name>.<op>
	bus     *runtime.Bus
	fn      runtime.Function
	service *runtime.Service
	reg     *prometheus.Registry
	stopped bool
}

// startReplica serves the declare function under the given name and waits until it is ready.
// Replicas with different names share their buckets but not their subjects, so a test can choose
// the replica that handles a request.
func startReplica(t testing.TB, url, name string) *replica {
	t.Helper()
	return connectReplica(t, url, name).waitReady()
}

// waitReady waits until all readiness checks pass, and returns r.
func (r *replica) waitReady() *replica {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	natstest.Eventually(r.t, startLimit, "replica "+r.name+" is ready", func() bool { return r.failingCheck(ctx) == "" })
	return r
}

// connectReplica is startReplica without the wait.
func connectReplica(t testing.TB, url, name string) *replica {
	t.Helper()
	return connectFunction(t, url, name, func(bus *runtime.Bus, _ *slog.Logger) runtime.Function {
		return declare.New(declare.Deps{Wanted: bus.Bucket(runtime.Wanted), Reported: bus.Bucket(runtime.Reported), Labels: bus.Bucket(spec.Labels), Rollouts: bus.Bucket(spec.Rollouts), Now: time.Now})
	})
}

// connectFunction serves the function that makeFunction returns under the given name, until the
// test ends. It does not wait for readiness.
func connectFunction(t testing.TB, url, name string, makeFunction func(*runtime.Bus, *slog.Logger) runtime.Function) *replica {
	t.Helper()
	log := &syncBuffer{}
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	bus, err := runtime.Connect(runtime.Options{Name: name, Dial: runtime.URL(url), Replicas: natstest.Copies(url, 1), Log: logger})
	if err != nil {
		t.Fatalf("connect replica %s: %v", name, err)
	}
	fn := makeFunction(bus, logger)
	fn.Name = name
	r := &replica{t: t, name: name, bus: bus, fn: fn, reg: prometheus.NewRegistry()}
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	if r.service, err = bus.Serve(ctx, fn, r.reg); err != nil {
		t.Fatalf("serve %s: %v", name, err)
	}
	t.Cleanup(func() {
		r.stop()
		logs.Keep(t, "replica "+name, log.String())
	})
	return r
}

// failingCheck describes the first readiness check that fails, or returns "" if all pass.
func (r *replica) failingCheck(ctx context.Context) string {
	for _, c := range r.bus.Checks(ctx, []runtime.Function{r.fn}) {
		if !c.OK {
			return c.Name + ": " + c.Detail
		}
	}
	return ""
}

func (r *replica) stop() {
	if r.stopped {
		return
	}
	r.stopped = true
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := r.bus.Stop(ctx, r.service); err != nil {
		r.t.Logf("stop replica %s: %v", r.name, err)
	}
	if err := r.bus.Close(ctx); err != nil {
		r.t.Logf("close replica %s: %v", r.name, err)
	}
}

// subject returns the subject of an op on this replica. op may include ids, as in "set.h1.web".
func (r *replica) subject(op string) string { return "muster." + r.name + "." + op }

// startReplicaPair starts two replicas of declare, named declareA and declareB.
func startReplicaPair(t testing.TB, urlA, urlB string) (a, b *replica) {
	t.Helper()
	return startReplica(t, urlA, "declareA"), startReplica(t, urlB, "declareB")
}

// serveAs is like serveProcess, for a URL that has its own credentials. The form --nats=URL keeps
// newProgram from adding the default ones. The replica is stopped with SIGTERM when the test ends.
func serveAs(t *testing.T, url string, args ...string) *program {
	t.Helper()
	p := launch(t, append([]string{"serve", "--nats=" + url, "--http", "127.0.0.1:0"}, args...)...)
	t.Cleanup(func() {
		p.signal(syscall.SIGTERM)
		p.waitExit(startLimit)
	})
	p.waitReady()
	return p
}
