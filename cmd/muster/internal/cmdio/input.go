// Package cmdio holds the flag types, file input, output and exit codes that the commands which send
// requests share. It sends no request itself.
package cmdio

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"

	"github.com/alecthomas/kong"
	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/call/manifest"
)

// Repeated collects the unparsed value of each occurrence of a repeatable flag. Values is nil if
// the flag was not given.
type Repeated struct{ Values []string }

// negative matches the start of a negative number. No flag is named by a digit.
var negative = regexp.MustCompile(`^-\.?\d`)

// Decode implements [kong.MapperValue].
func (r *Repeated) Decode(ctx *kong.DecodeContext) error {
	if negative.MatchString(ctx.Scan.Peek().String()) { // kong would take it for a short flag
		r.Values = append(r.Values, ctx.Scan.Pop().String())
		return nil
	}
	token, err := ctx.Scan.PopValue("a") // for a missing value, kong's error then reads "expected a value"
	r.Values = append(r.Values, token.String())
	return err
}

// DecodeInto parses the flag's values into the variable that v points to. read loads @FILE values.
func (r Repeated) DecodeInto(v any, read form.Files) error {
	text, err := form.Value(reflect.TypeOf(v), r.Values, read)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// FileReader returns a function that reads the file of a flag value of the form @FILE.
func FileReader(ctx context.Context, stdin io.Reader) form.Files {
	return func(name string) ([]byte, error) {
		if name == "" {
			return nil, errors.New("the file name after @ is missing; check for an unset shell variable")
		}
		text, err := ReadUpTo(ctx, name, stdin, manifest.MaxFile)
		if err == nil && len(text) > manifest.MaxFile {
			return nil, fmt.Errorf("%s is larger than %d bytes", name, manifest.MaxFile)
		}
		return text, err
	}
}

// DisplayFileName returns the name of a file argument for messages.
func DisplayFileName(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

// ReadUpTo reads a file, or stdin if file is "-". It reads at most limit+1 bytes, so that the
// caller can detect an oversized file. Reading from a pipe can block forever, so ReadUpTo returns
// as soon as ctx is done.
func ReadUpTo(ctx context.Context, file string, stdin io.Reader, limit int64) ([]byte, error) {
	done := make(chan struct{})
	var text []byte
	var err error
	go func() {
		defer close(done)
		in := stdin
		if file != "-" {
			var f *os.File
			if f, err = os.Open(file); err != nil {
				return
			}
			defer f.Close() //nolint:errcheck // the file is only read
			in = f
		}
		text, err = io.ReadAll(io.LimitReader(in, limit+1))
	}()
	select {
	case <-done:
		return text, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
