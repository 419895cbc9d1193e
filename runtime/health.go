package runtime

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"muster/internal/network"
	"muster/wire"
)

// Checks runs the readiness checks behind /readyz for fns, which this process serves on b. The process
// is ready if every check is OK. A bucket or stream that several functions share is listed once.
func (b *Bus) Checks(ctx context.Context, fns []Function) []Check {
	checks := []Check{b.checkLinks()}
	if checks[0].OK && len(fns) > 0 {
		checks = append(checks, b.checkPermissions(ctx, fns))
	}
	seen := map[string]bool{}
	add := func(c Check) {
		if !seen[c.Name] {
			seen[c.Name] = true
			checks = append(checks, c)
		}
	}
	for _, fn := range fns {
		// A NATS user that was generated for Muster's first release may be denied access to the buckets
		// that were added later. Such a bucket's check passes anyway.
		optionalAndDenied := func(use Use) bool { return (fn.Added || use.Added) && b.Bucket(use.Bucket).Forbidden() }
		for _, use := range fn.Buckets {
			c := b.Bucket(use.Bucket).Check()
			c.OK = c.OK || optionalAndDenied(use)
			add(c)
		}
		if fn.Added && len(fns) > 1 && slices.ContainsFunc(fn.Buckets, optionalAndDenied) {
			continue // the process can still serve its other functions
		}
		for _, spec := range fn.Streams() {
			add(b.Stream(spec).Check())
		}
		for _, use := range fn.Buckets {
			// Writes to an Eventful bucket become events. Check that the events stream
			// sources the bucket.
			if use.Eventful() {
				add(b.Stream(use.Bucket.EventStream()).Followed(use.Bucket))
			}
		}
		if fn.Triggerable() {
			checks = append(checks, b.checkTriggers(fn.Name)...)
			checks = append(checks, b.checkOlder(fn.Name)...) // always OK; names older releases that share the queue
		}
		if fn.Ready != nil {
			checks = append(checks, fn.Ready()...)
		}
		// Only replicas run this check. A sled has no permission to list streams.
		if fn.ChecksCapture() {
			checks = append(checks, b.checkCapture(ctx, fn))
		}
	}
	return checks
}

// checkCapture checks that no JetStream stream captures the request subjects of fn or of the
// functions that fn calls. Such a stream would reply to requests with its own publish acks. The
// check passes if the streams cannot be listed.
func (b *Bus) checkCapture(ctx context.Context, fn Function) Check {
	c := Check{Name: "requests " + fn.Name, OK: true}
	if !b.link.NC.IsConnected() {
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, b.link.Timeout())
	defer cancel()
	subjects := []string{wire.FunctionSubjects(fn.Path())}
	for _, call := range fn.Asks {
		if s := wire.FunctionSubjects(call.Function); !slices.Contains(subjects, s) {
			subjects = append(subjects, s)
		}
	}
	problem, err := b.link.Captures(ctx, subjects)
	if err != nil {
		c.Detail = "cannot list the streams that capture these requests: " + err.Error()
		return c
	}
	c.OK, c.Detail = problem == "", problem
	return c
}

// HTTP is the server for the /livez, /readyz and /metrics endpoints.
type HTTP struct {
	Addr   string // the address that was bound, with the actual port
	server *http.Server
}

// ListenHTTP binds addr and serves in the background until Close is called. ready supplies the
// checks for /readyz.
func ListenHTTP(addr string, reg *prometheus.Registry, ready func(context.Context) []Check) (*HTTP, error) {
	l, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for HTTP: %w", err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { writeChecks(w, ready(r.Context())) })
	mux.Handle("GET /metrics", promhttp.HandlerFor(prometheus.Gatherers{reg, readinessGauge(ready)}, promhttp.HandlerOpts{Registry: reg}))
	h := &HTTP{Addr: l.Addr().String(), server: &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}}
	go h.server.Serve(l) //nolint:errcheck // always fails after Close; other errors cannot be handled
	return h, nil
}

// readinessGauge exports the result of /readyz as the muster_ready metric.
func readinessGauge(ready func(context.Context) []Check) prometheus.Gatherer {
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_ready", Help: "1 if /readyz returns 200, otherwise 0."}, func() float64 {
		ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
		defer cancel()
		if slices.ContainsFunc(ready(ctx), func(c Check) bool { return !c.OK }) {
			return 0
		}
		return 1
	}))
	return reg
}

// Close stops the server immediately. The endpoints are read-only, so there is nothing to drain.
func (h *HTTP) Close() error { return h.server.Close() }

// writeChecks writes the checks as one JSON object, with one line per check. The status is 503 if
// any check failed.
func writeChecks(w http.ResponseWriter, checks []Check) {
	ready := true
	var lines bytes.Buffer
	for i, c := range checks {
		ready = ready && c.OK
		line, err := json.Marshal(c)
		if err != nil {
			http.Error(w, "encode checks", http.StatusInternalServerError)
			return
		}
		if i > 0 {
			lines.WriteByte(',')
		}
		lines.WriteString("\n  ")
		lines.Write(line)
	}
	w.Header().Set("Content-Type", "application/json")
	if !ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	fmt.Fprintf(w, "{\"ready\":%t,\"checks\":[%s\n]}\n", ready, lines.Bytes())
}
