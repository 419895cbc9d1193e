package webapi

import (
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/grafana/sobek"

	"muster/internal/testing/tier"
)

// program returns a script whose value is a promise of the results, one a line.
func program(examples []example) string {
	var functions string
	for _, e := range examples {
		functions += "async () => " + e.expression + ",\n"
	}
	return `
		const hrefs = (inputs, base) => inputs.map((input) => new URL(input, base)).join(" ");
		const parts = (input) => "origin protocol username password host hostname port pathname search hash"
			.split(" ").map((name) => new URL(input)[name]).join(" ");
		Promise.all([` + functions + `].map((f) => f().then(String, (e) => "throws " + e.name))).then((all) => all.join("\n"))`
}

func compare(t *testing.T, examples []example, output string) {
	t.Helper()
	results := strings.Split(output, "\n")
	if len(results) != len(examples) {
		t.Fatalf("got %d results for %d examples:\n%s", len(results), len(examples), output)
	}
	for i, e := range examples {
		if results[i] != e.want {
			t.Errorf("%s\n got %s\nwant %s", e.expression, results[i], e.want)
		}
	}
}

func newVM(t testing.TB, random io.Reader) *sobek.Runtime {
	t.Helper()
	vm := sobek.New()
	if err := Install(vm, random); err != nil {
		t.Fatal(err)
	}
	return vm
}

func TestExamples(t *testing.T) {
	examples := slices.Concat(standard, unsupported)
	promise, err := newVM(t, rand.Reader).RunString(program(examples))
	if err != nil {
		t.Fatal(err)
	}
	compare(t, examples, promise.Export().(*sobek.Promise).Result().String())
}

func TestNodeAgreesWithTheExamples(t *testing.T) {
	tier.Needs(t, "node")
	node := exec.CommandContext(t.Context(), "node", "-")
	node.Stdin = strings.NewReader("globalThis.self = globalThis;" + program(standard) + ".then((s) => process.stdout.write(s))")
	node.Stderr = t.Output()
	output, err := node.Output()
	if err != nil {
		t.Fatal(err)
	}
	compare(t, standard, string(output))
}

func TestScriptsInANewVM(t *testing.T) {
	for name, e := range map[string]example{
		"assign before use":     {`URL = 1; [URL, new URLSearchParams("a")]`, "1,a="},
		"assign after use":      {`new TextEncoder(); atob = 1; atob`, "1"},
		"declare":               {`class URL {}; function atob() { return 1 }; var btoa = 2; [URL.canParse, atob(), btoa]`, ",1,2"},
		"assign to an heir":     {`const heir = Object.create(self); heir.URL = 1; [heir.URL, typeof URL]`, "1,function"},
		"bytes from the reader": {`crypto.randomUUID()`, "30313233-3435-4637-b839-616263646566"},
		"reader fails":          {`try { crypto.getRandomValues(new Uint8Array(17)) } catch (e) { [e.name, "value" in e] }`, "TypeError,false"},
	} {
		got, err := newVM(t, strings.NewReader("0123456789abcdef")).RunString(e.expression)
		if err != nil || got.String() != e.want {
			t.Errorf("%s: got %v, %v, want %s", name, got, err, e.want)
		}
	}
}

func TestAScriptCannotCatchAnInterruptDuringFirstUse(t *testing.T) {
	vm := newVM(t, rand.Reader)
	// Loading url.js calls Object.defineProperty.
	if err := vm.Set("interrupt", func() { vm.Interrupt("deadline") }); err != nil {
		t.Fatal(err)
	}
	_, err := vm.RunString(`Object.defineProperty = interrupt; try { URL } catch {}`)
	if _, ok := errors.AsType[*sobek.InterruptedError](err); !ok {
		t.Fatalf("got %v, want an interrupt", err)
	}
}

func FuzzHrefIsAFixedPoint(f *testing.F) {
	for _, input := range []string{"https://u:p@Bücher.example:8/a/../%2e?q#f", "//[::ffff:1.2.3.4]", "ws:0x1.02", "../a b", "x:/.//a", "file:a", "mailto:a #b"} {
		f.Add(input, "http://h/a/b?q")
		f.Add(input, "x://h")
	}
	f.Fuzz(func(t *testing.T, input, base string) {
		b, ok := parse(base, address{})
		if !ok {
			b = address{}
		}
		u, ok := parse(input, b)
		if !ok {
			return
		}
		if again, ok := parse(u.parts()["href"], address{}); !ok || !maps.Equal(again.parts(), u.parts()) {
			t.Fatalf("parsed as %q, then as %q (valid: %t)", u.parts(), again.parts(), ok)
		}
	})
}

func BenchmarkInstall(b *testing.B) {
	for b.Loop() {
		newVM(b, rand.Reader)
	}
}
