// Package script runs a function's JavaScript in sobek. Start with [Open].
//
// A script reaches only what this package defines, and nothing here does I/O. Nothing here limits its time
// or memory either, so a node runs it in a child process.
package script

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/grafana/sobek"
	"github.com/grafana/sobek/parser"

	"muster/internal/fn/protocol"
	"muster/internal/fn/script/webapi"
	"muster/wire"
)

var (
	//go:embed adapter.js
	adapter string
	// Types is the text of muster.d.ts.
	//go:embed muster.d.ts
	Types string
)

// Exports is the global variable to which a bundle assigns the exports of its main file.
const Exports = "__muster"

// maxCallDepth is far more than data within Muster's limits needs.
const maxCallDepth = 2000

const maxUnhandled = 10 // that one request logs

// Script is a loaded function. Only Interrupt may be called concurrently with other methods.
type Script struct {
	VM *sobek.Runtime

	log     io.Writer
	handle  sobek.Callable
	decoder jsontext.Decoder

	unhandled []*sobek.Promise // rejected during this request
	report    sobek.Callable

	// The clock and the random numbers are functions of the request, so that each run of a handler does the same.
	now    time.Time
	salt   string
	id     string
	random *mathrand.ChaCha8 // nil until the request needs it
}

// New returns a script that has Muster's globals, and no code yet. console.log writes to log.
func New(log io.Writer) (s *Script, serve sobek.Callable, err error) {
	s = &Script{VM: sobek.New(), log: log, salt: rand.Text(), now: time.Now()}
	vm := s.VM
	vm.SetParserOptions(parser.WithDisableSourceMaps) // eval would read any file that a comment names
	vm.SetMaxCallStackSize(maxCallDepth)
	vm.SetTimeSource(func() time.Time { return s.now })
	vm.SetRandSource(func() float64 { return mathrand.New(s.source()).Float64() }) //nolint:gosec // Math.random promises no more
	vm.SetPromiseRejectionTracker(func(p *sobek.Promise, op sobek.PromiseRejectionOperation) {
		if op == sobek.PromiseRejectionHandle {
			s.unhandled = slices.DeleteFunc(s.unhandled, func(other *sobek.Promise) bool { return other == p })
		} else if len(s.unhandled) < maxUnhandled {
			s.unhandled = append(s.unhandled, p)
		}
	})
	native := vm.NewObject()
	err = errors.Join(
		webapi.Install(vm, readerFunc(func(p []byte) (int, error) { return s.source().Read(p) })),
		native.Set("encode", func(c sobek.FunctionCall) sobek.Value {
			return vm.ToValue(string(s.Encode(c.Argument(0).String(), c.Argument(1))))
		}),
		native.Set("print", func(text string) { s.print(text) }),
		native.Set("onUnhandled", func(report sobek.Callable) { s.report = report }),
		native.Set("place", func(c sobek.FunctionCall) sobek.Value {
			if len(c.Arguments) > 0 {
				return vm.ToValue(placeIn(c.Argument(0).String()))
			}
			return vm.ToValue(placeOf(vm.CaptureCallStack(8, nil)))
		}),
	)
	var value sobek.Value
	if err == nil {
		value, err = vm.RunScript(ownPrefix+"adapter.js", adapter)
	}
	if install, isFunction := sobek.AssertFunction(value); isFunction {
		value, err = install(nil, native)
		serve, _ = sobek.AssertFunction(value)
	}
	return s, serve, err
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func (s *Script) source() *mathrand.ChaCha8 {
	if s.random == nil {
		s.random = mathrand.NewChaCha8(sha256.Sum256([]byte(s.salt + s.id)))
	}
	return s.random
}

// Open loads a function's bundle. started, if not nil, is called before any of its code runs. The error is
// a [*Failure] if the code is at fault.
func Open(bundle string, log io.Writer, started func(*Script)) (*Script, error) {
	s, serve, err := New(log)
	if err != nil {
		return nil, err
	}
	if started != nil {
		started(s)
	}
	if err := s.Run(bundle); err != nil {
		return nil, err
	}
	definition, err := s.VM.RunString(`typeof ` + Exports + ` === "object" ? ` + Exports + `.default : undefined`)
	if err != nil {
		return nil, s.Explain(err)
	}
	handle, err := serve(nil, definition)
	if err != nil {
		return nil, s.Explain(err)
	}
	s.handle, _ = sobek.AssertFunction(handle)
	return s, nil
}

// Run runs a bundle, whose source map must be inline.
func (s *Script) Run(bundle string) error {
	noFiles := parser.WithSourceMapLoader(func(string) ([]byte, error) { return nil, errors.ErrUnsupported })
	tree, err := sobek.Parse("bundle.js", bundle, noFiles)
	var program *sobek.Program
	if err == nil {
		program, err = sobek.CompileAST(tree, false)
	}
	if err == nil {
		_, err = s.VM.RunProgram(program)
	}
	return s.Explain(err)
}

// Failure is an error of a script's code, after which the script is unusable. Its message continues a
// sentence about that code.
type Failure protocol.Error

func (f *Failure) Error() string {
	if f.At == "" {
		return f.Message
	}
	return f.Message + ", at " + f.At
}

// Explain converts an error of the engine to a [*Failure].
func (s *Script) Explain(err error) error {
	if err == nil {
		return nil
	} else if e, ok := errors.AsType[*sobek.StackOverflowError](err); ok {
		return &Failure{Message: fmt.Sprintf("recursed more than %d calls deep", maxCallDepth), At: placeOf(e.Stack())}
	} else if e, ok := errors.AsType[*sobek.InterruptedError](err); ok {
		return &Failure{Message: "was interrupted", At: placeOf(e.Stack())}
	} else if e, ok := errors.AsType[*sobek.Exception](err); ok {
		return &Failure{Message: "threw " + e.Value().String(), At: placeOf(e.Stack())}
	}
	return &Failure{Message: "does not compile: " + err.Error()}
}

// Interrupt makes the running handler fail with its place.
func (s *Script) Interrupt() { s.VM.Interrupt("interrupted") }

// Answer returns the reply to one line of the guest protocol, without a line break.
func (s *Script) Answer(line []byte) ([]byte, error) {
	value, err := s.Decode(line)
	request, isObject := value.(*sobek.Object)
	if err != nil || !isObject {
		return nil, fmt.Errorf("got a malformed request: %w", err)
	}
	if s.id, s.random = "", nil; request.Get("time") != nil {
		s.id = request.Get("id").String()
		s.now, _ = time.Parse(time.RFC3339Nano, request.Get("time").String()) // the replica has formatted it
	}
	seq := request.Get("seq").ToInteger()
	fields, err := s.handle(nil, request)
	for _, p := range s.unhandled {
		if err == nil {
			_, err = s.report(nil, p.Result())
		}
	}
	s.unhandled = nil
	if err != nil {
		return nil, s.Explain(err)
	}
	if object, isObject := fields.(*sobek.Object); isObject {
		promise, _ := object.Export().(*sobek.Promise)
		if promise == nil || promise.State() != sobek.PromiseStateFulfilled {
			return fmt.Appendf(nil, `{"seq":%d,"error":{"message":"it awaits a promise that never settles"}}`, seq), nil
		}
		fields = promise.Result()
	}
	return fmt.Appendf(nil, `{"seq":%d,%s}`, seq, fields.String()), nil
}

// Ask implements [protocol.Guest] within this process, for tests.
func (s *Script) Ask(request protocol.Request) (reply protocol.Reply, _ error) {
	line, err := json.Marshal(&request)
	if err == nil {
		line, err = s.Answer(line)
	}
	if err == nil {
		err = json.Unmarshal(line, &reply)
	}
	if err != nil {
		return reply, wire.Errorf(wire.Internal, "%s %v", request.Subject(), err)
	}
	return reply, nil
}

// ownPrefix begins the names of Muster's own scripts in stack traces.
const ownPrefix = "muster:"

var (
	ownFrame  = regexp.MustCompile(`\n\tat (.* \()?(native|` + ownPrefix + `|bundle\.js).*`)
	userFrame = regexp.MustCompile(`(?m)^(\tat (?:.* \()?)(.+:\d+):\d+\(\d+\)`)
)

// print writes a line to the log. It removes the engine's details from stack traces.
func (s *Script) print(text string) {
	if strings.Contains(text, "\n\tat ") {
		text = userFrame.ReplaceAllString(ownFrame.ReplaceAllString(text, ""), "$1$2")
	}
	_, _ = io.WriteString(s.log, strings.TrimRight(text, "\n")+"\n") // a handler does not depend on its log
}

func placeOf(stack []sobek.StackFrame) string {
	var text bytes.Buffer
	for _, frame := range stack[:min(len(stack), 32)] {
		text.WriteString("\n\tat ")
		frame.Write(&text)
	}
	return placeIn(text.String())
}

// placeIn returns FILE:LINE of the innermost call in the author's own files, or else in a package.
func placeIn(stack string) (place string) {
	for line := range strings.Lines(stack) {
		location, isFrame := strings.CutPrefix(line, "\tat ")
		if _, inner, isNamed := strings.Cut(location, " ("); isNamed {
			location = inner
		}
		column := strings.LastIndexByte(location, ':')
		switch {
		case !isFrame || column < 0 || strings.HasPrefix(location, ownPrefix) || strings.HasPrefix(location, "bundle.js"):
		case !strings.Contains(location, "node_modules/"):
			return location[:column]
		case place == "":
			place = location[:column]
		}
	}
	return place
}
