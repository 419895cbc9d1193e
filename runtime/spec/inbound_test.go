package spec

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

func TestHeaders_AreCaseInsensitive(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ sent, want map[string][]string }{
		"HTTP spellings": {
			map[string][]string{"Traceparent": {"t"}, "muster-request-id": {"r"}, "MUSTER-TIMEOUT": {"1s"}, "Muster-API-Version": {"1"}, "X-Other": {"o"}},
			map[string][]string{"traceparent": {"t"}, "Muster-Request-Id": {"r"}, "Muster-Timeout": {"1s"}, "Muster-Api-Version": {"1"}, "X-Other": {"o"}},
		},
		"the canonical spelling wins": {
			map[string][]string{"MUSTER-TIMEOUT": {"1s"}, "Muster-Timeout": {"2s"}, "muster-timeout": {"3s"}},
			map[string][]string{"Muster-Timeout": {"2s"}},
		},
		"otherwise the first in sort order wins": {
			map[string][]string{"muster-timeout": {"3s"}, "MUSTER-TIMEOUT": {"1s"}},
			map[string][]string{"Muster-Timeout": {"1s"}},
		},
		"none": {nil, nil},
	} {
		if diff := cmp.Diff(c.want, CanonicalHeaders(c.sent)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// Every header in wire/header.go must be in canonical form, or [CanonicalHeaders] would rename it.
// The test reads the source file so that it covers new headers too.
func TestHeaders_OfTheContractAreCanonical(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../wire/header.go")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`"(Muster-[^"]+|traceparent)"`).FindAllSubmatch(source, -1)
	if len(names) < 7 {
		t.Fatalf("only %d headers were found in wire", len(names))
	}
	for _, m := range names {
		name := string(m[1])
		for _, sent := range []string{name, strings.ToLower(name), strings.ToUpper(name)} {
			if got := canonicalHeaderName(sent); got != name {
				t.Errorf("%s is rewritten to %s, want %s", sent, got, name)
			}
		}
	}
}

func TestHeaders_AreReadWithoutAllocating(t *testing.T) {
	header := map[string][]string{
		wire.HeaderTimeout: {"4s"}, wire.HeaderRequestID: {"r1"}, wire.HeaderTraceparent: {"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}, "X-Other": {"o"},
	}
	op := &Op{Name: "view", IDs: []string{"hive"}}
	in := &Inbound{Subject: "muster.declare.view.h1"}
	took := testing.AllocsPerRun(100, func() {
		in.Header = CanonicalHeaders(header)
		if err := in.Parse(wire.Declare, op); err != nil || in.trace == "" {
			t.Fatal(err, in.trace)
		}
	})
	if took != 0 {
		t.Errorf("%v allocations for each request", took)
	}
}
