package call

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/prompt"
	"muster/internal/textfile"
	"muster/runtime"
	"muster/wire"
)

// This file reads secret values. Its errors quote no argument, because the user may have passed the
// secret in place of its file.

// readRaw reads a body that is not JSON, which is a secret, from file or else from standard input. It
// refuses a blank value, which is what `echo "$UNSET"` gives. The op itself accepts one.
func readRaw(ctx context.Context, std cli.Streams, file *string) ([]byte, error) {
	name := *cmp.Or(file, new("-"))
	if name == "" {
		return nil, cmdio.UsageErrorf("-f is empty; check for an unset shell variable")
	}
	value, err := readSecret(ctx, std, "-f", name, wire.SecretMax)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(value)
	switch {
	case err != nil: // a binary key
	case len(bytes.TrimSpace(text)) == 0:
		return nil, cli.Exit(cli.Refused, errors.New("the secret is empty, or only white space; check for an unset shell variable"))
	case !bytes.Equal(text, value):
		fmt.Fprintln(std.Err, "muster: the value seems to be UTF-16 or to have a byte order mark, and is stored that way; for a password, save it as plain UTF-8 and set it again")
	}
	return value, nil
}

// readSecret reads at most limit bytes from the file that flag names, or from standard input for "-".
// On a terminal, it prompts without echo.
func readSecret(ctx context.Context, std cli.Streams, flag, file string, limit int) ([]byte, error) {
	if (file == "-" || file == "/dev/stdin") && prompt.IsTerminal(std.In) {
		return prompt.Secret(ctx, std, "Value", limit)
	}
	value, err := cmdio.ReadUpTo(ctx, file, std.In, int64(limit))
	if err != nil {
		return nil, cmdio.UsageErrorf("%s names a file that cannot be read: %w", flag, textfile.HidePath(err))
	} else if len(value) > limit {
		return nil, cli.Exit(cli.Refused, fmt.Errorf("%s has more than %d bytes, which is the limit", cmdio.DisplayFileName(file), limit))
	}
	return value, nil
}

// bgpKeys is the --bgp-key flag. A rack file refers to BGP authentication keys by id, and this flag
// supplies the secret for each id.
type bgpKeys struct {
	BGPKey rawValues `name:"bgp-key" placeholder:"ID=@FILE" confidential:"give a key as --bgp-key ID=@FILE" help:"Read a BGP key that the rack file (-f) refers to. Repeat for each key."`
}

// rawValues is the released type of the field BGPKey.
type rawValues struct{ cmdio.Repeated }

// read returns the keys by id.
func (k bgpKeys) read(ctx context.Context, std cli.Streams) (map[string]string, error) {
	keys := map[string]string{}
	for _, value := range k.BGPKey.Values {
		id, file, ok := strings.Cut(value, "=@")
		if _, duplicate := keys[id]; !ok || duplicate {
			return nil, cmdio.UsageErrorf("--bgp-key must be ID=@FILE, once for each ID")
		}
		key, err := readSecret(ctx, std, "--bgp-key", file, runtime.MaxText)
		if err != nil {
			return nil, err
		}
		if key, err = textfile.Decode(key); err != nil {
			return nil, cmdio.UsageErrorf("--bgp-key: %w", err)
		}
		keys[id] = strings.TrimRight(string(key), "\r\n")
	}
	return keys, nil
}
