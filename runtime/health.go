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

// Checks tells whether this process can serve the functions, and what stands against it.
func (b *Bus) Checks(ctx context.Context, fns []Function) []Check {
	checks := []Check{{Name: "nats", OK: b.link.NC.IsConnected()}}
	if !checks[0].OK {
		checks[0].Detail = "not connected"
		if err := b.link.NC.LastError(); err != nil {
			checks[0].Detail += ": " + err.Error()
		}
	}
	if checks[0].OK && len(fns) > 0 {
		checks = append(checks, b.permitted(ctx, fns))
	}
	seen := map[string]bool{}
	add := func(c Check) {
		if !seen[c.Name] {
			seen[c.Name] = true
			checks = append(checks, c)
		}
	}
	for _, fn := range fns {
		barred := func(use Use) bool { return (fn.Added || use.Added) && b.Bucket(use.Bucket).Barred() }
		for _, use := range fn.Buckets {
			c := b.Bucket(use.Bucket).Check()
			c.OK = c.OK || barred(use)
			add(c)
		}
		if fn.Added && len(fns) > 1 && slices.ContainsFunc(fn.Buckets, barred) {
			continue // the others serve without it
		}
		for _, spec := range fn.Streams() {
			add(b.Stream(spec).Check())
		}
		for _, use := range fn.Buckets {
			if use.Eventful() {
				add(b.Stream(Events).Followed(use.Bucket))
			}
		}
		if fn.Triggerable() {
			add(b.triggersOf(fn.Name))
			checks = append(checks, b.olderOf(fn.Name)...)
		}
		if fn.Ready != nil {
			checks = append(checks, fn.Ready()...)
		}
		if fn.ChecksCapture() {
			checks = append(checks, b.captured(ctx, fn))
		}
	}
	return checks
}

// captured checks that no stream takes the requests of a function: it would answer them with its own acknowledgements.
func (b *Bus) captured(ctx context.Context, fn Function) Check {
	c := Check{Name: "requests " + fn.Name, OK: true}
	if !b.link.NC.IsConnected() {
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, b.link.Timeout())
	defer cancel()
	subjects := []string{wire.FunctionSubjects(fn.Path())}
	for _, ask := range fn.Asks {
		if s := wire.FunctionSubjects(ask.Function); !slices.Contains(subjects, s) {
			subjects = append(subjects, s)
		}
	}
	taken, err := b.link.Captures(ctx, subjects)
	if err != nil {
		c.Detail = "cannot ask JetStream which streams take them: " + err.Error()
		return c
	}
	c.OK, c.Detail = taken == "", taken
	return c
}

// HTTP serves /livez, /readyz and /metrics.
type HTTP struct {
	Addr   string // as it was bound
	server *http.Server
}

// ListenHTTP binds addr and serves in the background until Close.
func ListenHTTP(addr string, reg *prometheus.Registry, ready func(context.Context) []Check) (*HTTP, error) {
	l, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for HTTP: %w", err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { writeChecks(w, ready(r.Context())) })
	mux.Handle("GET /metrics", promhttp.HandlerFor(prometheus.Gatherers{reg, readiness(ready)}, promhttp.HandlerOpts{Registry: reg}))
	h := &HTTP{Addr: l.Addr().String(), server: &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}}
	go h.server.Serve(l) //nolint:errcheck // returns http.ErrServerClosed when closed, and nothing else can be done
	return h, nil
}

// readiness is /readyz as a gauge.
func readiness(ready func(context.Context) []Check) prometheus.Gatherer {
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_ready", Help: "1 while /readyz answers 200, else 0."}, func() float64 {
		ctx, cancel := context.WithTimeout(context.Background(), countLimit)
		defer cancel()
		if slices.ContainsFunc(ready(ctx), func(c Check) bool { return !c.OK }) {
			return 0
		}
		return 1
	}))
	return reg
}

// Close ends it at once: nobody's change hangs on a scrape.
func (h *HTTP) Close() error { return h.server.Close() }

// writeChecks writes the checks as one JSON object, a line per check.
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
