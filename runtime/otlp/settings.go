package otlp

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

const envPrefix = "OTEL_EXPORTER_OTLP_"

// settings holds the OTEL_* environment variables.
type settings struct {
	endpoint       *url.URL
	headers        map[string]string
	tls            *tls.Config
	timeout        time.Duration // per batch, including retries; 0 means no limit
	isJSON, isGzip bool

	queueSize, batchSize int
	delay                time.Duration // how long a span may wait for its batch to fill

	ratio        float64 // of the traces that are sampled
	followParent bool    // ratio applies only to a span without a parent

	getenv  func(string) string
	ignored []string // variables whose defaults apply, as the specification demands for a bad value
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
	s := &settings{endpoint: u, getenv: getenv, isJSON: strings.EqualFold(setting("PROTOCOL"), "http/json")}
	compression := strings.ToLower(setting("COMPRESSION"))
	if s.isGzip = compression == "gzip"; !s.isGzip && compression != "none" && compression != "" {
		s.ignored = append(s.ignored, envPrefix+"COMPRESSION")
	}
	s.readBatching()
	s.readSampler()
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

// number returns the value of a variable that is an integer from low to high, or else fallback.
func (s *settings) number(name string, fallback, low, high int) int {
	text := strings.TrimSpace(s.getenv(name))
	if n, err := strconv.Atoi(text); err == nil && n >= low && n <= high {
		return n
	} else if text != "" {
		s.ignored = append(s.ignored, name)
	}
	return fallback
}

func (s *settings) readBatching() {
	duration := func(name string, fallback time.Duration) time.Duration {
		return time.Duration(s.number(name, int(fallback.Milliseconds()), 0, math.MaxInt32)) * time.Millisecond
	}
	s.timeout = duration(envPrefix+"TRACES_TIMEOUT", duration(envPrefix+"TIMEOUT", 10*time.Second))
	if limit := duration("OTEL_BSP_EXPORT_TIMEOUT", 30*time.Second); s.timeout == 0 || limit > 0 && limit < s.timeout {
		s.timeout = limit
	}
	s.delay = duration("OTEL_BSP_SCHEDULE_DELAY", 5*time.Second)
	const maxSpans = 1 << 24 // the queue is allocated at once
	s.queueSize = s.number("OTEL_BSP_MAX_QUEUE_SIZE", 2048, 1, maxSpans)
	s.batchSize = min(s.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512, 1, maxSpans), s.queueSize)
}

func (s *settings) readSampler() {
	const variable = "OTEL_TRACES_SAMPLER"
	name := cmp.Or(strings.ToLower(strings.TrimSpace(s.getenv(variable))), "parentbased_always_on")
	name, s.followParent = strings.CutPrefix(name, "parentbased_")
	s.ratio = 1
	switch name {
	case "always_on":
	case "always_off":
		s.ratio = 0
	case "traceidratio":
		if ratio, err := strconv.ParseFloat(cmp.Or(strings.TrimSpace(s.getenv(variable+"_ARG")), "1"), 64); err == nil && ratio >= 0 && ratio <= 1 {
			s.ratio = ratio
		} else {
			s.ignored = append(s.ignored, variable+"_ARG")
		}
	default:
		s.followParent, s.ignored = true, append(s.ignored, variable)
	}
}

// resource adds the resource attributes from the environment to defaults, and returns them.
func (s *settings) resource(defaults map[string]string) map[string]string {
	const variable = "OTEL_RESOURCE_ATTRIBUTES"
	for pair := range strings.FieldsFuncSeq(s.getenv(variable), func(r rune) bool { return r == ',' }) {
		name, escaped, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(strings.TrimSpace(escaped))
		if name = strings.TrimSpace(name); ok && name != "" && err == nil {
			defaults[name] = value
		} else {
			s.ignored = append(s.ignored, variable)
		}
	}
	defaults["service.name"] = cmp.Or(strings.TrimSpace(s.getenv("OTEL_SERVICE_NAME")), defaults["service.name"])
	return defaults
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
