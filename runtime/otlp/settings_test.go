package otlp

import (
	"strings"
	"testing"
)

func TestReadSettings(t *testing.T) {
	for env, want := range map[string]string{
		"": "off",
		"ENDPOINT=http://c;OTEL_SDK_DISABLED=TRUE":                        "off",
		"ENDPOINT=http://c:4318":                                          "http://c:4318/v1/traces ",
		"ENDPOINT=https://c/otlp/;HEADERS=a=b, authorization=Basic%20x==": "https://c/otlp/v1/traces Basic x==",
		"ENDPOINT=http://c;TRACES_ENDPOINT=http://d/spans":                "http://d/spans ",
		"ENDPOINT=secret:4318":                                            "ENDPOINT must",
		"ENDPOINT=http://c;PROTOCOL=grpc":                                 "PROTOCOL must",
		"ENDPOINT=https://c;CERTIFICATE=/missing":                         "read OTEL_EXPORTER_OTLP_CERTIFICATE",
		"ENDPOINT=https://c;CERTIFICATE=settings.go":                      "no PEM certificate",
		"ENDPOINT=https://c;CLIENT_KEY=settings.go":                       "must be set together",
		"ENDPOINT=http://c;HEADERS=Authorization: Basic secret==":         "HEADERS must",
	} {
		c, err := readSettings(func(name string) string {
			_, rest, _ := strings.Cut(";"+env, ";"+strings.TrimPrefix(name, "OTEL_EXPORTER_OTLP_")+"=")
			value, _, _ := strings.Cut(rest, ";")
			return value
		})
		got := "off"
		if err != nil {
			got = err.Error()
		} else if c != nil {
			got = c.endpoint.String() + " " + c.headers["authorization"]
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q", env, got, want)
		}
	}
}
