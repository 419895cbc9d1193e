package manual

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/connection"
	"muster/internal/resend"
	"muster/internal/server/builtin"
	"muster/internal/server/users"
	"muster/runtime/ask"
	"muster/wire"
)

// lookupTimeout limits how long shell completion waits for names from the server.
const lookupTimeout = 2 * time.Second

// lookupNames queries Muster for the existing names of one kind of object, such as "hive" or
// "rack", for shell completion. It searches the functions for the op that lists that kind. op.IDs
// are the names that the op's subject needs, such as the hive whose agents to list; their values
// come from the arguments typed so far.
//
// The result contains every name that starts with prefix, and may contain others. After an error or
// a timeout it is nil, never partial: the shell inserts the prefix that all results share, which
// for a partial list could rule out the name that the user wants.
func (p *partialCommand) lookupNames(ctx context.Context, kind, prefix string) []string {
	for _, fn := range builtin.Values() {
		for _, op := range fn.Ops {
			if op.Command.Lists != kind || len(p.args) < len(op.IDs) || slices.ContainsFunc(p.args[:len(op.IDs)], isInvalidName) {
				continue
			}
			ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
			defer cancel()
			subject, after := wire.Subject(fn.Name, op.Name, p.args[:len(op.IDs)]...), ""
			if len(op.IDs) == 0 { // ops without names in their subject return paginated lists
				after = cursorBefore(prefix)
			}
			found := make(chan []string, 1)
			go func() { found <- p.fetchNames(ctx, subject, kind, prefix, after) }()
			select {
			case names := <-found:
				return slices.DeleteFunc(names, isInvalidName) // the shell inserts them unquoted
			case <-ctx.Done():
				return nil
			}
		}
	}
	return nil
}

func isInvalidName(s string) bool { return !wire.ValidName(s) }

// fetchNames connects to NATS and requests subject page by page, starting at the cursor after, and
// stops once the names sort past prefix. For the kind "hive", a reply has the field "hives", which
// is either an object keyed by name or an array of objects with the field "hive". fetchNames
// returns nil on any error.
func (p *partialCommand) fetchNames(ctx context.Context, subject, kind, prefix, after string) (names []string) {
	connFlags := connection.Flags{
		NATS: p.expandedFlag("nats"), Creds: p.expandedFlag("creds"), Context: p.expandedFlag("context"),
		TLSCA: p.expandedFlag("tlsca"), Inbox: p.expandedFlag("inbox-prefix"),
	}
	ctx, cancelOnDenial := connection.Refusable(ctx) // ctx ends early if NATS denies the request
	nc, err := connFlags.DialToAsk(nats.Name(users.CompletionConnection), cancelOnDenial)
	if err != nil {
		return nil
	}
	defer nc.Close()
	for {
		var page map[string]any
		query := struct {
			After string `json:"after,omitempty"`
		}{after}
		if ask.Send(resend.Allow(ctx, subject), nc, subject, nil, query, &page) != nil {
			return nil
		}
		switch listed := page[kind+"s"].(type) {
		case map[string]any:
			names = slices.Sorted(maps.Keys(listed))
		case []any:
			for _, entry := range listed {
				fields, _ := entry.(map[string]any)
				name, _ := fields[kind].(string)
				names = append(names, name)
			}
		}
		if after, _ = page["next"].(string); after == "" || after > prefix && !strings.HasPrefix(after, prefix) {
			return names
		}
	}
}

// expandedFlag returns a flag's value with the shell's basic expansions applied: surrounding
// quotes, ~/ and environment variables. An unset or empty variable is left unexpanded, because an
// empty flag value would select the default server or user, and completion would query the wrong
// one.
func (p *partialCommand) expandedFlag(flag string) string {
	word := strings.Trim(p.flagValues[flag], `"'`)
	if strings.HasPrefix(word, "~/") {
		word = "$HOME" + word[1:]
	}
	return os.Expand(word, func(name string) string { return cmp.Or(os.Getenv(name), "$"+name) })
}

// cursorBefore returns a page cursor that skips most names before prefix: a valid name that sorts
// shortly before all names with that prefix. It returns "" to list from the beginning.
func cursorBefore(prefix string) string {
	if isInvalidName(prefix) {
		return ""
	}
	head := prefix[:len(prefix)-1]
	// Lower the last character and append "z": "web" becomes "weaz".
	for c := prefix[len(head)] - 1; c > ' '; c-- {
		if name := head + string(rune(c)) + "z"; !isInvalidName(name) {
			return name
		}
	}
	return head
}
