package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/runtime/natstest"
	"muster/wire"
)

// courierSource is a hosted function in the JavaScript API of the fourth release. Its op start queues
// work of every kind, and the record lists each piece whenever it is applied.
//
// The timer and the send to its own op fail with a retryable error until the op open is requested. They
// therefore stay pending for as long as a test needs, however slow the machine is.
const courierSource = `
const origin = %q;
const version = %d;

function note(record, work) {
  record.applied = [...(record.applied ?? []), work];
}

export default {
  name: "courier",
  errors: { Closed: 503 },
  origins: [origin],
  secrets: ["api-key"],
  sends: ["bank.credit"],
  ops: {
    start(c) {
      const secrets = { Authorization: { name: "api-key" } };

      c.setTimer("soon", 100, "arrive", { work: "timer" });
      c.send("courier.arrive", { work: "send" }, c.key);
      c.send("bank.credit", { amount: 1 }, c.key);
      c.send("bank.credit", { amount: 10 }, c.key, "credited", "failed");
      c.fetch({ url: origin + "/plain/" + c.key, secrets });
      c.fetch({ url: origin + "/awaited/" + c.key, secrets }, "fetched", "failed");
    },
    open(c, record) {
      record.open = true;
    },
    remind(c) {
      c.setTimer("tomorrow", 24 * 3600 * 1000, "open");
    },
    count(c, record) {
      record.count = (record.count ?? 0) + 1;
      return { count: record.count, version };
    },
  },
  private: {
    arrive(c, record, { work }) {
      if (!record.open) {
        throw c.error("Closed", "the record is not open yet");
      }
      note(record, work);
    },
    credited(c, record) {
      note(record, "reply");
    },
    fetched(c, record, response) {
      note(record, response.body);
    },
    failed(c, record, failure) {
      note(record, "failure: " + failure.message);
    },
  },
};
`

// courierAPIKey is the value of the secret api-key.
const courierAPIKey = "marked-api-key-0123"

// courierAPI is the origin of the courier's fetches. It replies 503 until it is opened.
type courierAPI struct {
	mu       sync.Mutex
	isOpen   bool
	attempts map[string][]string // the Idempotency-Key of each request, by path
	served   map[string]int      // the number of successful requests, by path
}

func (a *courierAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()

	path := r.URL.Path
	a.attempts[path] = append(a.attempts[path], r.Header.Get("Idempotency-Key"))

	switch {
	case r.Header.Get("Authorization") != courierAPIKey:
		w.WriteHeader(http.StatusUnauthorized)
	case !a.isOpen:
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		a.served[path]++
		fmt.Fprint(w, "response")
	}
}

func (a *courierAPI) open() {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.isOpen = true
}

// requests returns the different idempotency keys that a path has got, and how often it has succeeded.
func (a *courierAPI) requests(path string) (keys []string, served int) {
	a.mu.Lock()
	defer a.mu.Unlock()

	keys = slices.Sorted(slices.Values(a.attempts[path]))
	return slices.Compact(keys), a.served[path]
}

// courierPaths returns the paths that the op start fetches for a key.
func courierPaths(key string) []string {
	return []string{"/plain/" + key, "/awaited/" + key}
}

// courier is the function of courierSource on a fleet. It observes the function only through public ops.
type courier struct {
	t      *testing.T
	fleet  *mixedFleet
	api    *courierAPI
	origin string
}

// startCourier has the release grant and deploy version 1.
func startCourier(f *mixedFleet) *courier {
	f.t.Helper()

	api := &courierAPI{attempts: map[string][]string{}, served: map[string]int{}}
	server := httptest.NewServer(api)
	f.t.Cleanup(server.Close)

	setSecret(f.t, f.nc, "api-key", courierAPIKey)
	f.old.asAdmin("function", "grant", "courier", "--origins", server.URL, "--secrets", "api-key", "--sends", "bank.credit")

	c := &courier{t: f.t, fleet: f, api: api, origin: server.URL}
	c.deploy(f.old, 1)
	return c
}

// deploy bundles and deploys a version with the binary of by.
func (c *courier) deploy(by *serverCluster, version int) {
	c.t.Helper()

	file := by.writeFile("courier.js", fmt.Sprintf(courierSource, c.origin, version))
	c.fleet.command(by, "function", "deploy", file)
}

// call requests an op that must succeed, and returns its reply. Calls with the same id count once.
func (c *courier) call(nc *nats.Conn, op, key, id string) string {
	c.t.Helper()

	reply, err := requestOp(nc, "courier."+op+"."+key, "{}", wire.HeaderRequestID, op+"-"+id)
	if err != nil {
		c.t.Fatalf("courier.%s.%s: %v", op, key, err)
	}

	reply.mustDecode(c.t, new(json.RawMessage))
	return string(reply.raw)
}

// checkCount makes the nth request of the op count, and checks which version answers it.
func (c *courier) checkCount(nc *nats.Conn, n, version int) {
	c.t.Helper()

	got := c.call(nc, "count", "calls", fmt.Sprint(n))
	want := fmt.Sprintf(`{"count":%d,"version":%d}`, n, version)
	if got != want {
		c.t.Errorf("the courier replies %s, want %s", got, want)
	}
}

// timers returns the waiting timers of a key.
func (c *courier) timers(key string) []wire.FunctionTimer {
	c.t.Helper()

	var reply wire.FunctionTimers
	c.fleet.request("registry.timers.courier", fmt.Sprintf(`{"key":%q}`, key)).mustDecode(c.t, &reply)
	return reply.Timers
}

// courierBacklog counts the work that waits for the courier and the bank.
type courierBacklog struct {
	timers      int
	triggers    uint64 // sends without a result
	effects     uint64 // fetches, and sends with a result
	deadLetters uint64
}

// waitBacklog waits until the registry reports want, with the timers of one key.
func (c *courier) waitBacklog(key string, want courierBacklog) {
	c.t.Helper()

	retry(c.t, "the backlog of "+key, func(ctx context.Context) (bool, error) {
		got := courierBacklog{timers: len(c.timers(key))}
		for _, function := range []string{"courier", "bank"} {
			status, err := client.Registry(c.fleet.nc).Status(ctx, function)
			if err != nil {
				return false, err
			}

			got.triggers += status.WaitingTriggers
			got.effects += status.WaitingEffects
			got.deadLetters += status.DeadLetters
		}

		if got != want {
			return false, fmt.Errorf("got %+v, want %+v", got, want)
		}
		return true, nil
	})
}

// queuePending starts the work of a key, and waits until the release reports all of it as pending. It
// stays so until the key and the API are opened, and the bank runs.
func (c *courier) queuePending(key string) {
	c.t.Helper()

	c.call(c.fleet.nc, "start", key, key)
	for _, path := range courierPaths(key) {
		natstest.Eventually(c.t, clusterLimit, "the release tries to fetch "+path, func() bool {
			keys, _ := c.api.requests(path)
			return len(keys) > 0
		})
	}

	c.waitBacklog(key, courierBacklog{timers: 1, triggers: 2, effects: 3})
}

// applied returns the work that a key's record lists, sorted.
func (c *courier) applied(key string) []string {
	c.t.Helper()

	var view struct {
		Record struct {
			Applied []string `json:"applied"`
		} `json:"record"`
	}
	reply := c.fleet.request("courier.view."+key, "")
	if err := json.Unmarshal(reply.raw, &view); err != nil {
		c.t.Fatalf("the record %s: %v", reply.raw, err)
	}

	slices.Sort(view.Record.Applied)
	return view.Record.Applied
}

// checkAppliedOnce checks the outcome of a key's work once nothing is left that could repeat it.
func (c *courier) checkAppliedOnce(key string) {
	c.t.Helper()

	want := []string{"reply", "response", "send", "timer"}
	retry(c.t, "the work of "+key, func(context.Context) (bool, error) {
		if got := c.applied(key); len(got) < len(want) {
			return false, fmt.Errorf("only %q of %q is applied", got, want)
		}
		return true, nil
	})
	c.waitBacklog(key, courierBacklog{})

	if got := c.applied(key); !slices.Equal(got, want) {
		c.t.Errorf("%s has applied %q, want %q", key, got, want)
	}

	account := c.fleet.request("bank.view."+key, "")
	if !strings.Contains(string(account.raw), `{"balance":11}`) {
		c.t.Errorf("the credits of 1 and 10 have left %s", account.raw)
	}

	// A fetch is made at least once. Its origin can apply it once only if all attempts have one key.
	for _, path := range courierPaths(key) {
		keys, served := c.api.requests(path)
		if served == 0 || len(keys) != 1 || keys[0] == "" {
			c.t.Errorf("%s was served %d times, and requested with the idempotency keys %q", path, served, keys)
		}
	}
}
