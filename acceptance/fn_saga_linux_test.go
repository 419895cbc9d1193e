package acceptance

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/parallel"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// shopAPI is a flaky API for payments and shipments that honours idempotency keys. It declines the orders
// whose cents are a multiple of 7, and cannot ship those with a multiple of 5.
type shopAPI struct {
	mu       sync.Mutex
	random   *rand.Rand
	statuses map[string]int    // by idempotency key
	steps    map[string]string // the steps that were carried out, by order
	repeats  int
}

func (a *shopAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fault, id := a.random.IntN(20), r.Header.Get("Idempotency-Key")
	if fault == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	cents, _ := strconv.Atoi(r.Header.Get("Cents"))
	switch {
	case a.statuses[id] != 0:
		a.repeats++
	case r.URL.Path == "/charge" && cents%7 == 0, r.URL.Path == "/ship" && cents%5 == 0:
		a.statuses[id] = http.StatusUnprocessableEntity
	default:
		a.statuses[id] = http.StatusOK
		a.steps[r.Header.Get("Order")] += r.URL.Path
	}
	switch fault {
	case 1:
		w.WriteHeader(http.StatusInternalServerError)
	case 2:
		panic(http.ErrAbortHandler) // closes the connection without a reply
	default:
		w.WriteHeader(a.statuses[id])
	}
}

func (a *shopAPI) answered() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.statuses)
}

type sagaOrder struct {
	Cents int    `json:"cents"`
	State string `json:"state,omitzero"`
}

// placeOrders places orders until all are accepted. The order number n costs n cents.
func placeOrders(ctx context.Context, nc *nats.Conn, from, to int) error {
	return parallel.ForEach(to-from, 32, func(i int) error {
		for n := from + i + 1; ; time.Sleep(50 * time.Millisecond) {
			attempt, cancel := context.WithTimeout(ctx, 3*time.Second)
			_, err := client.Call[sagaOrder](attempt, nc, "saga", "place", fmt.Sprint("shop.example/", n), sagaOrder{Cents: n})
			if cancel(); err == nil || ctx.Err() != nil {
				return err
			}
		}
	})
}

func TestExamples_EachOrderIsChargedOnceOrRefunded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const orders, batch = 1000, 250
	api := &shopAPI{random: rand.New(rand.NewPCG(1, 1)), statuses: map[string]int{}, steps: map[string]string{}}
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	binary, c := buildProgram(t, "../examples/saga"), startServerCluster(t, 3)
	user := c.login("function:saga")
	start := func() *program {
		return startFunction(t, "/usr/bin/env", "SHOP_API="+server.URL, binary, "--context", user)
	}
	replicas := []*program{start(), start()}
	caller, reader := c.connect(c.login("caller:saga"), nats.MaxReconnects(-1)), c.login("reader")
	ctx, cancel := context.WithTimeout(t.Context(), 2*clusterLimit)
	defer cancel()
	for round := range orders / batch { // each fault comes while a batch is under way
		placed, target := make(chan error, 1), api.answered()+batch/3
		go func() { placed <- placeOrders(ctx, caller, round*batch, (round+1)*batch) }()
		natstest.Eventually(t, clusterLimit, "the API gets requests", func() bool { return api.answered() >= target })
		if round == 2 {
			c.stop(0, syscall.SIGKILL)
		} else {
			replicas[round%2].signal(syscall.SIGKILL)
			replicas[round%2] = start()
		}
		if err := <-placed; err != nil {
			t.Fatal(err)
		} else if round == 2 {
			c.start(0)
		}
	}
	api.checkOrders(c, reader, c.login("operator"), orders)
}

// checkOrders waits until each order has its final state, and checks that the API agrees.
func (a *shopAPI) checkOrders(c *serverCluster, reader, operator string, orders int) {
	t, nc := c.t, c.connect(reader, nats.MaxReconnects(-1))
	for n := 1; n <= orders; n++ {
		key, state, steps := fmt.Sprint("shop.example/", n), "shipped", "/charge/ship"
		if n%7 == 0 {
			state, steps = "declined", ""
		} else if n%5 == 0 {
			state, steps = "refunded", "/charge/refund"
		}
		retry(t, "order "+key, func(ctx context.Context) (bool, error) {
			reply, err := client.Call[struct {
				Record sagaOrder `json:"record"`
			}](ctx, nc, "saga", "view", key, struct{}{})
			if err == nil && reply.Record.State != state {
				err = fmt.Errorf("its state is %s, want %s", reply.Record.State, state)
			}
			return true, err
		})
		if a.mu.Lock(); a.steps[key] != steps {
			t.Errorf("order %s is %s, and the API has carried out %q, want %q", key, state, a.steps[key], steps)
		}
		a.mu.Unlock()
	}
	if dead := c.must("dead", "list", "--context", operator); strings.Contains(dead, "saga") {
		t.Errorf("dead letters: %s", dead)
	}
	if a.mu.Lock(); a.repeats == 0 {
		t.Error("no request was repeated, so the test has shown nothing")
	}
	a.mu.Unlock()
}

// The example's own test covers nights, in fake time. Here its schedule is shortened.
func TestExamples_ExportRunsOnItsSchedule(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	export := target{pkg: "muster/examples/export", flags: append([]string{"-ldflags=-X 'main.when=every 1s'"}, buildFlags...)}.build(t)
	if err := os.WriteFile(c.path("export.sh"), []byte("#!/bin/sh\necho >>runs\ntest ! -e broken\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	user, reader := c.login("function:export"), c.login("reader")
	startFunction(t, "/usr/bin/env", "-C", c.dir, export, "--context", user)
	lastSuccess := func() string {
		out, _ := runQuietly("export", "view", "nightly", "-o", "json", "--context", reader)
		_, record, _ := strings.Cut(out, `"record"`)
		return record
	}
	natstest.Eventually(t, clusterLimit, "an export succeeds", func() bool { return lastSuccess() != "" })
	broken := c.writeFile("broken", "")
	natstest.Eventually(t, clusterLimit, "status shows the failing export", func() bool {
		out, _ := runQuietly("function", "status", "export", "--context", reader)
		return strings.Contains(out, "the effect run has been pending") && strings.Contains(out, "exit status 1")
	})
	before := lastSuccess()
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, clusterLimit, "exports succeed again", func() bool { now := lastSuccess(); return now != "" && now > before })
}
