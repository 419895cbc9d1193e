package manual

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/connection"
	"muster/cmd/muster/functions"
	"muster/runtime/ask"
	"muster/wire"
)

// patience is how long somebody who pressed Tab waits for names.
const patience = 2 * time.Second

// names are those of a kind that begin with a prefix, and perhaps more, from the op that says it lists them. They are all or none: of a part a
// shell would type what only these have in common.
func (l *line) names(ctx context.Context, kind, prefix string) []string {
	for _, fn := range functions.Values() {
		for _, op := range fn.Ops {
			if op.Command.Lists != kind || len(l.args) < len(op.IDs) || slices.ContainsFunc(l.args[:len(op.IDs)], noName) {
				continue
			}
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			subject, after := wire.Subject(fn.Name, op.Name, l.args[:len(op.IDs)]...), ""
			if len(op.IDs) == 0 { // a list in pages
				after = justBefore(prefix)
			}
			found := make(chan []string, 1)
			go func() { found <- l.list(ctx, subject, kind, prefix, after) }()
			select {
			case names := <-found:
				return slices.DeleteFunc(names, noName) // they are typed into a shell
			case <-ctx.Done():
				return nil
			}
		}
	}
	return nil
}

func noName(s string) bool { return !wire.ValidName(s) }

func (l *line) list(ctx context.Context, subject, kind, prefix, after string) (names []string) {
	where := connection.Flags{
		NATS: l.value("nats"), Creds: l.value("creds"), Context: l.value("context"), TLSCA: l.value("tlsca"), Inbox: l.value("inbox-prefix"),
	}
	ctx, refused := connection.Refusable(ctx)
	nc, err := where.DialToAsk(nats.Name("muster completion"), refused)
	if err != nil {
		return nil
	}
	defer nc.Close()
	for {
		var page map[string]any
		query := struct {
			After string `json:"after,omitempty"`
		}{after}
		if ask.Send(ctx, nc, subject, nil, query, &page) != nil {
			return nil
		}
		switch listed := page[kind+"s"].(type) {
		case map[string]any:
			names = slices.Sorted(maps.Keys(listed))
		case []any:
			for _, entry := range listed {
				members, _ := entry.(map[string]any)
				name, _ := members[kind].(string)
				names = append(names, name)
			}
		}
		if after, _ = page["next"].(string); after == "" || after > prefix && !strings.HasPrefix(after, prefix) {
			return names
		}
	}
}

// value is that of a flag as the shell would pass it, as far as that takes no shell. A variable that is not known stays, so that nobody else
// is asked in the place of whom it names.
func (l *line) value(flag string) string {
	word := strings.Trim(l.given[flag], `"'`)
	if strings.HasPrefix(word, "~/") {
		word = "$HOME" + word[1:]
	}
	return os.Expand(word, func(name string) string {
		if value := os.Getenv(name); value != "" {
			return value
		}
		return "$" + name
	})
}

// justBefore is a name that sorts closely before all that begin with a prefix; "" for none.
func justBefore(prefix string) string {
	if noName(prefix) {
		return ""
	}
	head := prefix[:len(prefix)-1]
	for c := prefix[len(head)] - 1; c > ' '; c-- {
		if name := head + string(rune(c)) + "z"; !noName(name) {
			return name
		}
	}
	return head
}
