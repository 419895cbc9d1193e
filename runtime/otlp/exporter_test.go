package otlp

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/runtime/spec"
)

// TestMain removes inherited OpenTelemetry settings, which would redirect or disable the export.
func TestMain(m *testing.M) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "OTEL_") {
			_ = os.Unsetenv(name) // cannot fail for a name from the environment
		}
	}
	os.Exit(m.Run())
}

// outcomes receives "accepted" and each request that the collector accepts, and each log line.
type outcomes chan string

func (o outcomes) Write(line []byte) (int, error) {
	o <- string(line)
	return len(line), nil
}

func (o outcomes) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	user, password, _ := r.BasicAuth()
	o <- strings.Join([]string{"accepted", r.Method, r.RequestURI, user + ":" + password, r.Header.Get("Content-Encoding"), string(body)}, " ")
}

// export sends one span to endpoint, and waits for an outcome that contains want.
func (o outcomes) export(t *testing.T, endpoint, want string) {
	t.Helper()
	t.Setenv(envPrefix+"ENDPOINT", endpoint)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
	tracer, flush, err := FromEnv(t.Context(), "test", slog.New(slog.NewTextHandler(o, nil)))
	if err != nil {
		t.Fatal(err)
	}
	defer flush()
	_, end := tracer(spec.Span{Name: "declare.view"})
	end(nil)
	for {
		select {
		case got := <-o:
			t.Logf("%q", got)
			if !strings.HasPrefix(got, "accepted") && strings.Contains(got, "secret") {
				t.Error("the log holds a secret")
			}
			if strings.Contains(got, want) {
				return
			}
		case <-time.After(30 * time.Second):
			t.Fatalf("no outcome contains %q", want)
		}
	}
}

func TestExport(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/moved")
			http.Error(w, "token secret", code)
		}
	}
	partial := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/x-protobuf")
		_, _ = w.Write([]byte{0x0a, 2, 0x08, 1}) // partial_success { rejected_spans: 1 }
	}
	hang := func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
	for name, c := range map[string]struct {
		env   string
		first http.HandlerFunc // answers the first request
		want  string
	}{
		"credentials and query": {want: "POST /secret/v1/traces?key=secret user:secret"},
		"503 is retried":        {first: status(503), want: "declare.view"},
		"429 is retried":        {first: status(429), want: "declare.view"},
		"401 is logged":         {first: status(401), want: "401 Unauthorized"},
		"302 is logged":         {first: status(302), want: "redirected with status 302"},
		"307 is followed":       {first: status(307), want: "declare.view"},
		"partial success":       {first: partial, want: "1 spans rejected"},
		"timeout":               {env: envPrefix + "TIMEOUT=50", first: hang, want: "deadline exceeded"},
		"gzip":                  {env: envPrefix + "COMPRESSION=gzip", want: "gzip \x1f\x8b"},
		"JSON":                  {env: envPrefix + "PROTOCOL=http/json", want: `"declare.view"`},
		"trailing comma":        {env: "OTEL_RESOURCE_ATTRIBUTES=team=storage,", want: "storage"},
	} {
		t.Run(name, func(t *testing.T) {
			if key, value, ok := strings.Cut(c.env, "="); ok {
				t.Setenv(key, value)
			}
			o := make(outcomes, 100)
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if requests.Add(1) == 1 && c.first != nil {
					c.first(w, r)
					return
				}
				o.ServeHTTP(w, r)
			}))
			defer server.Close()
			o.export(t, "http://user:secret@"+server.Listener.Addr().String()+"/secret?key=secret", c.want)
		})
	}
}

func TestExport_TLS(t *testing.T) {
	o := make(outcomes, 100)
	server := httptest.NewUnstartedServer(o)
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	o.export(t, server.URL, "failed to verify certificate")

	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	cert := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	for name, block := range map[string]*pem.Block{"CERTIFICATE": cert, "CLIENT_CERTIFICATE": cert, "CLIENT_KEY": {Type: "PRIVATE KEY", Bytes: key}} {
		file := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv(envPrefix+name, file)
	}
	o.export(t, server.URL, "declare.view")

	plain := httptest.NewServer(o) // certificates are ignored without https
	defer plain.Close()
	o.export(t, plain.URL, "declare.view")
}
