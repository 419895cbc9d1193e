package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
	"muster/functions/join/rackfile"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// This file reads a request body from the file given with -f.

// bodySource describes the file that a request body is read from.
type bodySource struct {
	file    *string                // value of -f: nil if not given, "-" for standard input
	formats map[string]spec.Format // converters to JSON, by file extension
	ids     []string               // names of the request's target, such as a rack; passed to the converter
	keys    bgpKeys
}

// read returns the file's contents as JSON, or nil if no file was given. An error about the
// contents names the file and, if known, the position. A converter may send requests through client
// to look up values that the file omits.
func (s bodySource) read(ctx context.Context, std cli.Streams, client *caller) ([]byte, error) {
	file := *cmp.Or(s.file, new(string))
	format := s.formats[strings.ToLower(filepath.Ext(file))]
	switch {
	case s.keys.BGPKey.values != nil && (format == nil || manifest.IsYAML(file)):
		return nil, usageErrorf("--bgp-key requires -f with a rack file, whose name ends in .toml")
	case s.file == nil:
		return nil, nil
	case file == "":
		return nil, usageErrorf("-f is empty; check for an unset shell variable")
	}
	text, err := readUpTo(ctx, file, std.In, runtime.MaxText)
	if err != nil {
		return nil, cli.Exit(cli.Usage, err)
	}
	keys, err := s.keys.read(ctx, std)
	if err != nil {
		return nil, err
	}
	if format != nil && len(text) <= runtime.MaxText {
		note := func(text string) { fmt.Fprintf(std.Err, "muster: %s: %s\n", file, screen.Safe(text)) }
		text, err = format(ctx, spec.File{Text: text, IDs: s.ids, Keys: keys, Note: note, Ask: client.request})
	}
	if err == nil {
		// runtime.Body converts the text to UTF-8, and rejects it if it is too large or not a JSON
		// object.
		if text, err = runtime.Body(text); err == nil {
			return text, nil
		}
	}
	code := cli.Refused                                       // the exit code for a rejected request
	if requestErr, ok := errors.AsType[*cli.Ended](err); ok { // a converter's request failed; keep its exit code
		code = requestErr.Code
	}
	if e, ok := err.(*wire.Error); ok { //nolint:errorlint // unwrapping would lose the wrapper's message
		return nil, cli.Exit(code, fileError{displayFileName(file), e})
	}
	return nil, cli.Exit(code, fmt.Errorf("%s: %w", displayFileName(file), err))
}

// translateRackError rewrites an error reply to use the field names of the TOML rack file, if the
// request was built from such a file. Any other reply is returned unchanged.
func translateRackError(file *string, request, response []byte) []byte {
	if file == nil || !strings.EqualFold(filepath.Ext(*file), ".toml") || parseErrorReply(response) == nil {
		return response
	}
	return rackfile.RenameFields(request, response)
}

// fileError is a validation error for the contents of a file. The CLI detects the error itself, but
// wraps the same type of error that the server would return.
type fileError struct {
	file string // file name, optionally followed by ":line"
	err  *wire.Error
}

func (f fileError) Error() string { return f.file + ": " + f.err.Message }
func (f fileError) Unwrap() error { return f.err }

func displayFileName(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

// readUpTo reads a file, or stdin if file is "-". It reads at most limit+1 bytes, so that the
// caller can detect an oversized file. Reading from a pipe can block forever, so readUpTo returns
// as soon as ctx is done.
func readUpTo(ctx context.Context, file string, stdin io.Reader, limit int64) ([]byte, error) {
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
