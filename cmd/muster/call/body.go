package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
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
func (s bodySource) read(ctx context.Context, std cli.Streams, client *caller.Client) ([]byte, error) {
	file := *cmp.Or(s.file, new(string))
	format := s.formats[strings.ToLower(filepath.Ext(file))]
	switch {
	case s.keys.BGPKey.Values != nil && (format == nil || manifest.IsYAML(file)):
		return nil, cmdio.UsageErrorf("--bgp-key requires -f with a rack file, whose name ends in .toml")
	case s.file == nil:
		return nil, nil
	case file == "":
		return nil, cmdio.UsageErrorf("-f is empty; check for an unset shell variable")
	}
	text, err := cmdio.ReadUpTo(ctx, file, std.In, runtime.MaxText)
	if err != nil {
		return nil, cli.Exit(cli.Usage, err)
	}
	keys, err := s.keys.read(ctx, std)
	if err != nil {
		return nil, err
	}
	if format != nil && len(text) <= runtime.MaxText {
		note := func(text string) { fmt.Fprintf(std.Err, "muster: %s: %s\n", file, screen.Safe(text)) }
		text, err = format(ctx, spec.File{Text: text, IDs: s.ids, Keys: keys, Note: note, Ask: client.Request})
	}
	if err == nil {
		// runtime.Body converts the text to UTF-8, and rejects it if it is too large or not a JSON
		// object.
		if text, err = runtime.Body(text); err == nil {
			return text, nil
		}
	}
	code := cli.Refused
	if requestErr, ok := errors.AsType[*cli.Ended](err); ok { // a converter's request failed; keep its exit code
		code = requestErr.Code
	}
	if e, ok := err.(*wire.Error); ok { //nolint:errorlint // unwrapping would lose the wrapper's message
		return nil, cli.Exit(code, fileError{cmdio.DisplayFileName(file), e})
	}
	return nil, cli.Exit(code, fmt.Errorf("%s: %w", cmdio.DisplayFileName(file), err))
}

// translateRackError rewrites an error reply to use the field names of the TOML rack file, if the
// request was built from such a file. Any other reply is returned unchanged.
func translateRackError(file *string, request, response []byte) []byte {
	if file == nil || !strings.EqualFold(filepath.Ext(*file), ".toml") || caller.ParseErrorReply(response) == nil {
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

// printConfigWarnings prints warnings about the "config" and "agents" fields of any request body.
func printConfigWarnings(out io.Writer, body requestBody) {
	if w := precheck.Lint(wire.Config(body["config"]), ""); w != nil {
		fmt.Fprintln(out, "muster: warning:", screen.Safe(w.Text))
	}
	var agents map[string]wire.Agent
	_ = json.Unmarshal(body["agents"], &agents) // most requests have no such field
	for _, name := range slices.Sorted(maps.Keys(agents)) {
		if w := precheck.Lint(agents[name].Config, ""); w != nil {
			fmt.Fprintln(out, "muster: warning: agent", screen.Safe(name+": "+w.Text))
		}
	}
}
