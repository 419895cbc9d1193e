package sandbox

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/internal/fn/child"
	"muster/internal/fn/protocol"
	"muster/internal/testing/guesttest"
	"muster/internal/testing/tier"
)

func start(t testing.TB, module []byte) *child.Pool {
	path := filepath.Join(t.TempDir(), "module")
	if err := os.WriteFile(path, module, 0o600); err != nil {
		t.Fatal(err)
	}
	pool := child.New(child.Config{
		Sandboxed: true, Log: func() io.Writer { return io.Discard },
		Command: func() (*exec.Cmd, error) { return Command(path, path+".compiled") },
	})
	t.Cleanup(pool.Close)
	return pool
}

func TestScriptsAreStopped(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	pool := start(t, guesttest.Bundle(t, `const kept = []; export default { name: "f", ops: { ok() {},
		loop() { for (;;) try { for (;;); } catch {} },
		match() { /^(?=a)(a+)+$/.test("a".repeat(99) + "b") },
		allocate() { for (;;) kept.push(new Uint8Array(1e7).fill(1).slice(), "x".repeat(1e7)) },
		flood() { for (;;) console.log("x".repeat(1e4)) },
	} }`))
	ask := func(op string) error {
		_, err := pool.Ask(protocol.Request{Type: protocol.TypeOp, Op: op, Body: []byte("{}")})
		return err
	}
	for op, want := range map[string]string{
		"loop": "used more than 1s of CPU time, at index.ts:2", "match": "used more than 1s of CPU time", "allocate": "used more than", "flood": "printed more than 1 MiB",
	} {
		if err := ask(op); err == nil || !strings.Contains(err.Error(), "the handler of "+op+" "+want) {
			t.Errorf("%s: %v", op, err)
		} else if strings.Contains(want, "CPU") && ask(op) != err { //nolint:errorlint // the same value shows that it has not run again
			t.Errorf("%s has used up its time twice", op)
		} else if err := ask("ok"); err != nil {
			t.Errorf("after %s: %v", op, err)
		}
	}
}

// program returns a WebAssembly module with one page of memory, whose only function has the given
// instructions and is exported under a name of six letters.
func program(export string, code ...byte) []byte {
	section := func(id byte, content ...byte) []byte { return append([]byte{id, byte(len(content))}, content...) }
	const types, functions, memories, exports, bodies, end = 1, 3, 5, 7, 10, 0x0b
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"), section(types, 1, 0x60, 0, 0), section(functions, 1, 0), section(memories, 1, 0, 1),
		section(exports, []byte("\x01\x06"+export+"\x00\x00")...), section(bodies, slices.Concat([]byte{1, byte(len(code) + 2), 0}, code, []byte{end})...))
}

func TestModulesThatDoNotStart(t *testing.T) {
	t.Parallel()
	const loop, br, end, call, drop, constant, grow, unreachable = 0x03, 0x0c, 0x0b, 0x10, 0x1a, 0x41, 0x40, 0x00
	for _, c := range []struct {
		module []byte
		want   string
	}{
		{program("_start", call, 0), "the function crashed: stack overflow"},
		{program("_start", loop, 0x40, constant, 1, grow, 0, drop, br, 0, end), "the function used more than 128 MiB of memory"},
		{program("_start", unreachable), "the function crashed: wasm error: unreachable"},
		{program("_start"), "it must answer requests"},
		{program("sample"), "exports no _start"},
		{[]byte("\x00asm and no more"), "the compiler has rejected the module"},
		{[]byte("let let"), "the function does not compile"},
	} {
		if _, err := start(t, c.module).Ask(protocol.Request{Type: protocol.TypeDescribe}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

// BenchmarkScript measures one round trip to a counter in its child process.
func BenchmarkScript(b *testing.B) {
	pool := start(b, guesttest.Bundle(b, `export default { name: "f", ops: { add(c, r, { by }) { r.value += by; return r } } }`))
	request := protocol.Request{Type: protocol.TypeOp, Op: "add", Key: "k", ID: "id", Time: time.Now(), Record: []byte(`{"value":1}`), Body: []byte(`{"by":1}`)}
	for b.Loop() {
		if reply, err := pool.Ask(request); err != nil || string(reply.Reply) != `{"value":2}` {
			b.Fatal(reply, err)
		}
	}
}
