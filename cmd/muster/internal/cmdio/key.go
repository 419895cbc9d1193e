package cmdio

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// CheckKey rejects an argument that cannot be the key of a custom function's record. kind is the
// function's word for its keys.
func CheckKey(kind, key string) error {
	if err := wire.CheckKey(kind, key); err != nil {
		return cli.Exit(cli.Refused, fmt.Errorf("%.80q: %s", key, wire.AsError(err).Message))
	}
	// The parser has replaced invalid bytes, so different arguments could name the same record.
	if strings.ContainsRune(key, utf8.RuneError) {
		return cli.Exit(cli.Refused, fmt.Errorf("%.80q: %s is not valid UTF-8; check the terminal's encoding", key, kind))
	}
	return nil
}
