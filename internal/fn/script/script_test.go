package script_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/fn"
	"muster/fn/fntest"
	"muster/internal/fn/script"
	"muster/internal/testing/guesttest"
	"muster/wire"
)

type value = jsontext.Value

// call returns the reply, or the error's code and message.
func call(r *fntest.Runner[value], op, body string) string {
	reply, err := fntest.Call[value](r, op, "k", value(body))
	if err != nil {
		return string(wire.AsError(err).Code) + ": " + wire.AsError(err).Message
	}
	return string(reply)
}

func TestHandlers(t *testing.T) {
	const failed = "Internal: the handler of op failed, and nothing was stored: "
	for _, c := range []struct{ code, body, want, record string }{
		{code: `r.n = b.n; return r`, body: `{"n":1234567890123456789}`, want: `{"n":1234567890123456789}`, record: `{"n":1234567890123456789}`},
		{code: `return { t: typeof b.n, p: b.x, own: Object.keys(b) }`, body: `{"n":9007199254740991,"__proto__":{"x":1}}`, want: `{"t":"number","own":["n","__proto__"]}`},
		{code: `r.at = c.time; return { now: Date.now() === +c.time }`, want: `{"now":true}`, record: `{"at":"2030-01-01T00:00:00.000Z"}`},
		{code: `r.ids = [Math.random(), crypto.randomUUID()]; return { differ: Math.random() !== r.ids[0] }`, want: `{"differ":true}`, record: "ids"},
		{code: `r.h = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode("a")))[0]`, want: `{}`, record: `{"h":202}`},
		{code: `for await (const x of (async function* () { yield 1 })()) r.x = x`, want: `{}`, record: `{"x":1}`},
		{code: `r.gone = undefined`, want: `{}`},
		{code: `r.a = 1; throw c.error("Full", "no seats")`, want: "Full: no seats"},
		{code: `r.a = 1; return c.invalid("by", "is odd")`, want: "InvalidRequest: field by is odd"},
		{code: `throw c.invalid("by", "is odd")`, want: "InvalidRequest: field by is odd"},
		{code: `throw c.error("Other", "x")`, want: failed + "the error code Other is not among the function's errors, at index.ts:3"},
		{code: `r.a = 1; b.secret.x`, want: failed + "it threw TypeError at index.ts:3; see its log"},
		{code: `throw "confidential"`, want: failed + "it threw a value that is no Error; see its log"},
		{code: `undeclared = 1`, want: failed + "it threw ReferenceError at index.ts:3; see its log"},
		{code: `await new Promise(() => {})`, want: failed + "it awaits a promise that never settles"},
		{code: `r.list = [1, 1 + b.by]`, want: failed + "the record has a field list.1 that is NaN, which JSON cannot hold"},
		{code: `r.s = new Set([1])`, want: failed + "the record has a field s that is a Set, which JSON cannot hold; use an array or a plain object"},
		{code: `r.n = 2 ** 60`, want: failed + "the record has a field n that is an integer that may have been rounded; use a bigint"},
		{code: `r.self = r`, want: "TooLarge: the record contains itself, or is nested too deeply"},
		{code: `r.s = "x".repeat(2e6)`, want: "TooLarge: the record has more than 262144 bytes"},
		{code: `r.a = 1; return 5`, want: `Internal: the reply of op must be an object, such as {"value": 1}; nothing was stored`},
		{code: `r._muster_version = 9`, want: "InvalidRequest: a record cannot have the field _muster_version, which is Muster's"},
		{code: `const f = () => f(); f()`, want: "Internal: the handler of op recursed more than 2000 calls deep, at index.ts:3"},
		{code: `c.send("bank.pay", {}, "k")`, want: `Internal: cannot send to "bank.pay": write FUNCTION.OP, and declare another function's op in sends, at index.ts:3`},
		{code: `c.setTimer("t", 1, "none")`, want: `Internal: cannot set a timer for "none": the function has no such op that changes a record, at index.ts:3`},
		{code: `c.fetch("https://a.example.org.evil.example/x?token=1")`, want: "Internal: the body of the fetch is invalid: the function has not declared the origin https://a.example.org.evil.example, at index.ts:3"},
		{code: `c.fetch({ url: "https://a.example.org", secrets: { K: { name: "other" } } })`, want: `Internal: the body of the fetch is invalid: the function has not declared the secret "other", at index.ts:3`},
		{code: `c.fetch({ url: "https://a.example.org", headers: { Host: "b" } })`, want: `Internal: the body of the fetch is invalid: the header "Host" is malformed, or is one that Muster sets, at index.ts:3`},
		{code: `return { seen: ["process", "require", "std", "os", "__native"].filter((name) => name in globalThis) }`, want: `{"seen":[]}`},
	} {
		r := guesttest.Start[value](t, `export default { name: "f", errors: { Full: 409 }, origins: ["https://a.example.org"], ops: {
			async op(c, r, b: any) {
				`+c.code+"\n} } }")
		if c.body == "" {
			c.body = "{}"
		}
		got := call(r, "op", c.body)
		if record, exists := r.Record("k"); got != c.want || exists != (c.record != "") || !strings.Contains(string(record), c.record) {
			t.Errorf("%s\n got %s, with the record %s\nwant %s, with %s", c.code, got, record, c.want, c.record)
		}
	}
}

func TestDefinitions(t *testing.T) {
	const op = `name: "f", ops: { a() {} }`
	for source, want := range map[string]string{
		`export const x = 1`: "must have a default export",
		"\nnull.x":           "at index.ts:2",
		`export default { ` + op + `, record: { not: { pattern: "(?:abababab){1000}" } } }`:                                                                "the patterns are too large",
		`export default { name: "f", ops: Object.fromEntries([...Array(99).keys()].map((i) => ["a" + i, { request: { pattern: "a{999}" }, run() {} }])) }`: "the patterns are too large",
		`export default { ` + op + `, record: Array(60).fill().reduce((items) => ({ items }), {}) }`:                                                       "nested 48 deep",
		`export default { name: "f" }`:                                                          "has no op",
		`export default { name: "status", ops: { a() {} } }`:                                    "reserved",
		`export default { name: "f", ops: { view() {} } }`:                                      "already in use",
		`export default { name: "f", ops: { a: 1 } }`:                                           "ops.a must be a function",
		`export default { ` + op + `, reads: { a() {} } }`:                                      "two ops named a",
		`export default { ` + op + `, orgins: [] }`:                                             "unknown field orgins",
		`export default { ` + op + `, sends: "a.b" }`:                                           "field sends of the function's description has the wrong type",
		`export default { ` + op + `, origins: ["http://a/"] }`:                                 "such as http://a",
		`export default { ` + op + `, errors: { Bad: 200 } }`:                                   "the status must be",
		`export default { ` + op + `, upgrades: { 3() {} } }`:                                   "lacks 2",
		`export default { ` + op + `, schedules: [{ when: "soon", op: "a", key: "k" }] }`:       "schedule of a",
		`export default { ` + op + `, record: { properties: { n: { $ref: "#" } } } }`:           "$ref cannot be enforced",
		`export default { ` + op + `, record: { properties: { n: { type: "int" } } } }`:         `unknown type "int"`,
		`export default { ` + op + `, record: { properties: { n: { type: ["a", "null"] } } } }`: "use anyOf",
	} {
		if _, err := guesttest.Define(t, source, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n got %v\nwant %s", source, err, want)
		}
	}
}

func TestEveryPartOfADefinitionRuns(t *testing.T) {
	r := guesttest.Start[value](t, `const note = (name) => (c, r) => { r.seen = [...r.seen, name] };
	export default {
		name: "f", expire: 3_600_000, sends: ["bank.pay"],
		record: { properties: { seen: { type: "array", maxItems: 7 } } },
		upgrades: { 2: (old) => ({ text: old.word }), 3: (old) => ({ seen: [old.text] }) },
		schedules: [{ when: "0 1 1 1 *", op: "tick", key: "k" }], subjects: { "git.*": "push" },
		on: { other: (c, before, after) => c.send("f.reacted", { n: before.n + after.n }, c.key) },
		reads: { count: (c, r) => ({ n: r.seen.length, caller: c.caller }) },
		ops: {
			push: { request: { additionalProperties: false }, run: note("push") },
			go: { request: { properties: { n: { type: "integer" } }, required: ["n"], additionalProperties: false }, run(c) {
				c.setTimer("a", 1000, "timer"); c.setTimer("b", 1000, "timer"); c.cancelTimer("b");
				c.send("bank.pay", {}, "x", "paid");
			} },
		},
		private: {
			tick: note("tick"), timer: note("timer"), paid: { request: { additionalProperties: false }, run: note("paid") },
			reacted: (c, r, { n }) => note(n)(c, r),
		},
	}`)
	fntest.Put(r, "k", 1, value(`{"word":"old"}`))
	for body, want := range map[string]string{`{"n":null}`: "is required", `{"n":1.5}`: "type integer", `{"n":1,"m":1}`: "field m is not allowed", `{"n":1}`: "{}"} {
		if got := call(r, "go", body); !strings.Contains(got, want) {
			t.Errorf("%s gives %s, want %s", body, got, want)
		}
	}
	r.Advance(10 * time.Minute)
	fntest.Reply(r, "bank.pay", value(`{"unknown":1}`), nil)
	fntest.Publish(r, "git.k", value(`{"unknown":1}`))
	fntest.Event(r, fn.Source[value]("other"), "k", new(value(`{"n":1}`)), new(value(`{"n":2}`)))
	r.Advance(time.Hour)
	r.Caller = "ann"
	if record, _ := r.Record("k"); string(record) != `{"seen":["old","timer","paid","push",3,"tick"]}` || call(r, "count", "{}") != `{"n":6,"caller":"ann"}` {
		t.Errorf("the record is %s", record)
	}
	if call(r, "push", "{}"); !strings.Contains(call(r, "push", "{}"), "would break its schema") {
		t.Error("the record has outgrown its schema")
	}
	r.Advance(time.Hour)
	if record, exists := r.Record("k"); exists {
		t.Errorf("%s has not expired", record)
	}
}

func TestLog(t *testing.T) {
	var log strings.Builder
	def, err := guesttest.Define(t, `function inner() { throw new RangeError("why") }
		export default { name: "f", ops: { op() { console.log("a", { n: 1n }, new Set([2]));
			inner() } } }`, &log)
	if err != nil {
		t.Fatal(err)
	}
	call(guesttest.Run[value](t, def), "op", "{}")
	if want := "a {\"n\":\"1n\"} [2]\nRangeError: why\n\tat inner (index.ts:1)\n\tat op (index.ts:3)\n"; log.String() != want+want { // fntest runs it twice
		t.Errorf("the log has:\n%s", &log)
	}
}

func TestAnExceptionThatNothingAwaitsIsLogged(t *testing.T) {
	var log strings.Builder
	def, err := guesttest.Define(t, `const fail = async (why) => { throw new Error(why) };
		export default { name: "f", ops: { op() { fail("lost"); fail("caught").catch(() => {}) } } }`, &log)
	if err != nil {
		t.Fatal(err)
	}
	if call(guesttest.Run[value](t, def), "op", "{}"); !strings.Contains(log.String(), "Error: lost") || strings.Contains(log.String(), "caught") {
		t.Errorf("the log has:\n%s", &log)
	}
}

// sobek would load the source map that a comment names, and then put its file names in stack traces.
func TestSourceMapsReachNoFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "map")
	if err := os.WriteFile(file, []byte(`{"version":3,"sources":["confidential"],"mappings":"AAAA;AACA"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	code := "throw new Error()\n//# sourceMappingURL=file://" + file
	for _, bundle := range []string{code, "(0, eval)(`" + strings.ReplaceAll(code, "\n", `\n`) + "`)"} {
		if _, err := script.Open(bundle, io.Discard, nil); err == nil || strings.Contains(err.Error(), "confidential") {
			t.Errorf("%s: %v", bundle, err)
		}
	}
}

// A handler that does not touch a value must store an equal one.
func FuzzJSON(f *testing.F) {
	f.Add(`{"a":[1,-0.5,1e300,123456789012345678901234567890,null,true,"\u00e9\n"],"__proto__":{},"toJSON":1,"":{"2":1,"1":2}}`)
	s, _, err := script.New(io.Discard)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want := value(text)
		if want.Canonicalize() != nil {
			return
		}
		decoded, err := s.Decode([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		var got value
		if refusal := s.VM.Try(func() { got = s.Encode("it", decoded) }); refusal == nil && (got.Canonicalize() != nil || string(got) != string(want)) {
			t.Fatalf("%s became %s", want, got)
		}
	})
}
