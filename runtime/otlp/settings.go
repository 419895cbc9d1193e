package otlp

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	envPrefix      = "OTEL_EXPORTER_OTLP_"
	defaultTimeout = 10 * time.Second
)

// settings holds the OTEL_EXPORTER_OTLP_* environment variables that this package parses itself
// instead of leaving them to otlptracehttp. That library replaces a malformed endpoint with
// localhost, and ignores the TLS and timeout variables when it is given an HTTP client.
type settings struct {
	endpoint *url.URL
	headers  map[string]string
	tls      *tls.Config
	timeout  time.Duration // per batch, including retries; 0 means no limit
}

// readSettings parses the environment. OTEL_EXPORTER_OTLP_TRACES_X overrides OTEL_EXPORTER_OTLP_X.
// The result is nil if no endpoint is set or tracing is disabled. Errors never quote the endpoint
// or the headers, which may hold secrets.
func readSettings(getenv func(string) string) (*settings, error) {
	get := func(name string) string { return strings.TrimSpace(getenv(envPrefix + name)) }
	setting := func(name string) string { return cmp.Or(get("TRACES_"+name), get(name)) }
	if setting("ENDPOINT") == "" || strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true") || strings.EqualFold(getenv("OTEL_TRACES_EXPORTER"), "none") {
		return nil, nil
	}
	u, err := url.Parse(setting("ENDPOINT"))
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New(envPrefix + "ENDPOINT must be a URL, such as http://127.0.0.1:4318")
	}
	if strings.EqualFold(setting("PROTOCOL"), "grpc") {
		return nil, errors.New(envPrefix + "PROTOCOL must be http/protobuf or http/json; collectors accept those on port 4318")
	}
	if u.Path = cmp.Or(u.Path, "/"); get("TRACES_ENDPOINT") == "" {
		u = u.JoinPath("v1/traces")
	}
	s := &settings{endpoint: u, timeout: defaultTimeout}
	// A malformed value leaves the default in place. otlptracehttp logs that value.
	if ms, err := strconv.ParseUint(setting("TIMEOUT"), 10, 31); err == nil {
		s.timeout = time.Duration(ms) * time.Millisecond
	}
	if s.headers, err = parseHeaders(setting("HEADERS")); err != nil {
		return nil, err
	}
	if u.Scheme == "https" {
		if s.tls, err = loadTLS(setting("CERTIFICATE"), setting("CLIENT_CERTIFICATE"), setting("CLIENT_KEY")); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// parseHeaders parses a comma-separated list of name=value pairs with percent-encoded values.
func parseHeaders(list string) (map[string]string, error) {
	headers := map[string]string{}
	for pair := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		name, escaped, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(escaped)
		if name = strings.TrimSpace(name); !ok || err != nil || name == "" || strings.ContainsAny(name, ": ") {
			return nil, errors.New(envPrefix + "HEADERS must be a comma-separated list of name=value pairs")
		}
		headers[name] = strings.TrimSpace(value)
	}
	return headers, nil
}

// loadTLS builds the TLS configuration from PEM files. All three files are optional.
func loadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	config := &tls.Config{}
	if caFile != "" {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, fmt.Errorf("read %sCERTIFICATE: %w", envPrefix, err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("read %sCERTIFICATE: %s holds no PEM certificate", envPrefix, caFile)
		}
	}
	const pair = envPrefix + "CLIENT_CERTIFICATE and " + envPrefix + "CLIENT_KEY"
	if (certFile == "") != (keyFile == "") {
		return nil, errors.New(pair + " must be set together")
	}
	if certFile != "" {
		cert, err := tls.LoadX509KeyPair(certFile, keyFile)
		if pathErr, ok := errors.AsType[*os.PathError](err); ok {
			err = pathErr.Err // omit the path: the variable may hold the key itself by mistake
		}
		if err != nil {
			return nil, fmt.Errorf("read the files in %s: %w", pair, err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	return config, nil
}
