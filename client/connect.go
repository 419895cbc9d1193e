package client

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/synadia-io/orbit.go/natscontext"
)

// Connect connects to NATS with a context, which holds the servers, their CA and a user's key.
// `muster login` and `muster perms` write such contexts.
//
// context is the path of a context's file, or a name from `nats context ls`. If it is "", Connect
// uses $NATS_CONTEXT, then the selected context, then localhost without a user. The connection
// reconnects without limit, unless options say otherwise. The caller must close it.
func Connect(context string, options ...nats.Option) (nc *nats.Conn, err error) {
	context = cmp.Or(context, os.Getenv("NATS_CONTEXT"))
	if strings.ContainsRune(context, filepath.Separator) || strings.HasSuffix(context, ".json") {
		context, err = filepath.Abs(context) // natscontext takes a relative path for a name
	}
	if err == nil {
		nc, _, err = natscontext.Connect(context, append([]nats.Option{nats.MaxReconnects(-1)}, options...)...)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	return nc, nil
}
