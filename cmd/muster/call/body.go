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

// bgpKeys is the flag for what a rack file names and does not hold.
type bgpKeys struct {
	BGPKey typed `name:"bgp-key" placeholder:"ID=@FILE" help:"The file with a BGP key that the rack file of -f names; again for each."`
}

// read reads the keys. What has no @ is not repeated: it may be a key itself.
func (k bgpKeys) read(ctx context.Context, stdin io.Reader) (map[string]string, error) {
	keys := map[string]string{}
	for _, value := range k.BGPKey.values {
		id, file, ok := strings.Cut(value, "=@")
		if _, twice := keys[id]; !ok || twice {
			return nil, usage("--bgp-key must be ID=@FILE, once for each ID")
		}
		key, err := readUpTo(ctx, file, stdin, runtime.MaxText)
		if err != nil {
			return nil, usage("--bgp-key: %w", err)
		}
		keys[id] = strings.TrimRight(string(key), "\r\n")
	}
	return keys, nil
}

// source is where a request's body comes from: a file, or standard input for "-".
type source struct {
	file    *string // nil: none
	formats map[string]spec.Format
	ids     []string
	keys    bgpKeys
}

// read reads the body. What is none is refused with the place that is wrong. A file of one of the formats may have to ask for what it leaves out.
func (s source) read(ctx context.Context, std cli.Streams, to *caller) ([]byte, error) {
	file := *cmp.Or(s.file, new(string))
	format := s.formats[strings.ToLower(filepath.Ext(file))]
	switch {
	case s.keys.BGPKey.values != nil && (format == nil || manifest.IsYAML(file)):
		return nil, usage("--bgp-key is for -f with a rack file, whose name ends in .toml")
	case s.file == nil:
		return nil, nil
	case file == "":
		return nil, usage("-f is empty; is a variable not set?")
	}
	text, err := readUpTo(ctx, file, std.In, runtime.MaxText)
	if err != nil {
		return nil, cli.Exit(cli.Usage, err)
	}
	keys, err := s.keys.read(ctx, std.In)
	if err != nil {
		return nil, err
	}
	if format != nil && len(text) <= runtime.MaxText {
		note := func(text string) { fmt.Fprintf(std.Err, "muster: %s: %s\n", file, screen.Safe(text)) }
		text, err = format(ctx, spec.File{Text: text, IDs: s.ids, Keys: keys, Note: note, Ask: to.ask})
	}
	if err == nil {
		if text, err = runtime.Body(text); err == nil {
			return text, nil
		}
	}
	code := cli.Refused
	if asked, ok := errors.AsType[*cli.Ended](err); ok {
		code = asked.Code
	}
	if e, ok := err.(*wire.Error); ok { //nolint:errorlint // what wraps one has more to say
		return nil, cli.Exit(code, flaw{fileName(file), e})
	}
	return nil, cli.Exit(code, fmt.Errorf("%s: %w", fileName(file), err))
}

// inFileTerms rewrites the refusal of a request made from a rack file to use that file's names.
func inFileTerms(file *string, request, answer []byte) []byte {
	if file == nil || !strings.EqualFold(filepath.Ext(*file), ".toml") || answered(answer) == nil {
		return answer
	}
	return rackfile.RenameFields(request, answer)
}

// flaw is what a function would say of a file.
type flaw struct {
	file string
	is   *wire.Error
}

func (f flaw) Error() string { return f.file + ": " + f.is.Message }
func (f flaw) Unwrap() error { return f.is }

func fileName(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

// readUpTo reads as much as a limit allows, and a byte more. Who writes it into a pipe may never end; then ctx does.
func readUpTo(ctx context.Context, file string, stdin io.Reader, limit int64) ([]byte, error) {
	read := make(chan struct{})
	var text []byte
	var err error
	go func() {
		defer close(read)
		from := stdin
		if file != "-" {
			var f *os.File
			if f, err = os.Open(file); err != nil {
				return
			}
			defer f.Close() //nolint:errcheck // it is only read
			from = f
		}
		text, err = io.ReadAll(io.LimitReader(from, limit+1))
	}()
	select {
	case <-read:
		return text, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
