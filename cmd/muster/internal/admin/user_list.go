package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/internal/server/users"
)

type userList struct {
	connection.Flags
	All    bool   `help:"Also list revoked users, and tokens that can no longer be used."`
	Output string `short:"o" enum:"table,json" default:"table" help:"Output format: table or json."`
}

// listing is the JSON output of muster user list.
type listing struct {
	Users  []users.User  `json:"users"`
	Tokens []users.Grant `json:"tokens"`
}

func (c userList) Run(ctx context.Context, std cli.Streams) error {
	return asAdmin(ctx, c.Flags, "list the users", func(ctx context.Context, nc *nats.Conn) error {
		all, err := users.List(ctx, nc, requestTimeout)
		if err != nil {
			return err
		}
		now := time.Now()
		l := listing{append([]users.User{}, all.Users...), append([]users.Grant{}, all.Grants...)}
		l.Users = slices.DeleteFunc(l.Users, func(u users.User) bool { return !c.All && u.Revoked != nil })
		l.Tokens = slices.DeleteFunc(l.Tokens, func(g users.Grant) bool { return !c.All && g.Usable(now) != nil })
		slices.SortStableFunc(l.Users, func(a, b users.User) int { return cmp.Compare(a.Role, b.Role) })
		if c.Output == "json" {
			return json.NewEncoder(std.Out).Encode(l)
		}
		fmt.Fprint(std.Out, l.tables(screen.Of(std.Out), now))
		return nil
	})
}

func timestamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func row(texts ...string) (cells []screen.Cell) {
	for _, text := range texts {
		cells = append(cells, screen.Cell{Text: cmp.Or(text, "-")})
	}
	return cells
}

func (l listing) tables(s screen.Screen, now time.Time) string {
	var userRows, tokenRows [][]screen.Cell
	for _, u := range l.Users {
		state := "active"
		if u.Revoked != nil {
			state = fmt.Sprintf("revoked %s by %s", timestamp(u.Revoked.Time), u.Revoked.By)
		}
		userRows = append(userRows, row(strings.TrimSpace(u.Role+" "+u.Access.Flags()), state, timestamp(u.Enrolled), u.By))
	}
	for _, g := range l.Tokens {
		state := "valid"
		if err := g.Usable(now); err != nil {
			state = strings.TrimPrefix(string(users.AsRefusal(err).Reason), "token_")
		}
		var labels []string
		for _, key := range slices.Sorted(maps.Keys(g.Labels)) {
			labels = append(labels, key+"="+g.Labels[key])
		}
		tokenRows = append(tokenRows, row(users.TokenPrefix+g.ID, strings.TrimSpace(g.Role+" "+g.Access.Flags()), state, fmt.Sprintf("%d of %d", g.Used, g.Uses), timestamp(g.Expires), strings.Join(labels, ",")))
	}
	text := s.Table([]string{"user", "state", "enrolled", "added by"}, userRows)
	if tokenRows != nil {
		text += "\n" + s.Table([]string{"token", "for", "state", "used", "expires", "labels"}, tokenRows)
	}
	return text
}
