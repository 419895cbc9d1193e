// Package jstest runs the tests of a function in JavaScript or TypeScript, through package fntest. Start
// with [Run].
package jstest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/grafana/sobek"

	"muster/cmd/muster/internal/module"
	"muster/internal/fn/script"
	"muster/internal/fn/script/bundle"
)

//go:embed test.js
var testModule string

var testFile = regexp.MustCompile(`\.test\.m?[jt]s$`)

// Run runs the tests below the function's directory, and prints a line for each.
func Run(ctx context.Context, source *module.Source, out io.Writer) (passed bool, err error) {
	function, _, err := bundle.Build(source.Root, source.Main, nil)
	if err != nil {
		return false, err
	}
	s := suite{root: source.Root, function: string(function), out: out}
	err = filepath.WalkDir(source.Root, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != source.Root && (e.Name() == "node_modules" || strings.HasPrefix(e.Name(), ".")):
			return fs.SkipDir
		case e.IsDir() || !testFile.MatchString(path):
			return nil
		}
		return s.runFile(ctx, path)
	})
	if err == nil && s.tests == 0 {
		err = errors.New("there is no test; write one in a file such as index.test.js")
	} else if err == nil {
		fmt.Fprintf(out, "%d passed, %d failed\n", s.tests-s.failures, s.failures)
	}
	return s.failures == 0, err
}

type suite struct {
	root, function  string
	out             io.Writer
	tests, failures int
}

func (s *suite) runFile(ctx context.Context, path string) error {
	text, _, err := bundle.Build(s.root, path, map[string]string{"muster/test": testModule})
	if err != nil {
		return err
	}
	file, _, err := script.New(s.out)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, file.Interrupt)()
	type test struct {
		name string
		run  sobek.Callable
	}
	var tests []test
	native := file.VM.NewObject()
	err = errors.Join(
		native.Set("test", func(name string, run sobek.Callable) { tests = append(tests, test{name, run}) }),
		native.Set("start", func(fetch sobek.Value) *sobek.Object { return s.start(ctx, file, fetch) }),
		native.Set("canonical", func(v sobek.Value) string {
			value := jsontext.Value(file.Encode("a value", v))
			_ = value.Format(jsontext.ReorderRawObjects(true)) // it is valid
			return string(value)
		}),
		file.VM.Set("__native", native),
	)
	if err == nil {
		err = file.Run(string(text))
	}
	if err != nil {
		return fmt.Errorf("%s %w", filepath.Base(path), err)
	}
	for _, t := range tests {
		s.tests++
		if failure := outcome(file, t.run); ctx.Err() != nil {
			return fmt.Errorf("interrupted in the test %q", t.name)
		} else if failure != nil {
			s.failures++
			fmt.Fprintf(s.out, "FAIL  %s: %s\n", t.name, strings.TrimPrefix(failure.Error(), "threw Error: "))
		} else {
			fmt.Fprintf(s.out, "ok    %s\n", t.name)
		}
	}
	return nil
}

// outcome runs a test, which may be async.
func outcome(file *script.Script, run sobek.Callable) error {
	if run == nil {
		return errors.New("the test has no function")
	}
	result, err := run(nil)
	if err != nil {
		return file.Explain(err)
	}
	switch promise, isAsync := result.Export().(*sobek.Promise); {
	case !isAsync || promise.State() == sobek.PromiseStateFulfilled:
		return nil
	case promise.State() == sobek.PromiseStateRejected:
		return file.Explain(file.VM.Try(func() { panic(promise.Result()) }))
	}
	return errors.New("it awaits a promise that never settles")
}
