package secret

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/functions/internal/references"
	"muster/runtime/spec"
	"muster/wire"
)

// This file finds the apps and agents that still use an older version of a secret.

const (
	maxUsersListed = 10
	// usersTimeout keeps a slow read of the fleet from failing a request. The read continues, so a
	// later request gets the result.
	usersTimeout = time.Second
)

// syncUsers prepares calls of outdated for these secrets.
func (f *function) syncUsers(ctx context.Context, secrets ...*record) error {
	for _, secret := range secrets {
		if secret == nil || len(secret.Versions) <= 1 {
			continue
		}
		timeout := usersTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline)/2)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return f.users.Sync(ctx)
	}
	return nil
}

// outdated returns the users of a secret's older versions, and a warning that describes them. syncErr
// is the result of syncUsers.
func (f *function) outdated(name string, secret *record, syncErr error) (_ *wire.SecretUsers, warning string) {
	var older []string
	for _, v := range secret.Versions {
		if v.ID != secret.Newest {
			older = append(older, references.SecretKey(name, v.ID))
		}
	}
	if older == nil {
		return nil, ""
	} else if syncErr != nil {
		return nil, "cannot tell whether an older version is in use: " + wire.AsError(syncErr).Message
	}
	apps, agents := f.users.Of(older)
	total := len(apps) + len(agents)
	if total == 0 {
		return nil, ""
	}
	users := &wire.SecretUsers{Apps: apps[:min(len(apps), maxUsersListed)], More: max(0, total-maxUsersListed)}
	users.Agents = agents[:min(len(agents), maxUsersListed-len(users.Apps))]
	return users, describe(users, slices.ContainsFunc(apps, f.users.IsPaused))
}

// describe returns the warning about users. restored means that one of them is a paused app.
func describe(users *wire.SecretUsers, restored bool) string {
	var names, commands []string
	for _, app := range users.Apps {
		names = append(names, "app "+app)
	}
	text := "an older version is in use by " + strings.Join(append(names, users.Agents...), ", ")
	if users.More > 0 {
		text += fmt.Sprintf(" and %d more", users.More)
	}
	if restored {
		return text + "; after a restore, set all secrets that have changed, and then apply your newest files"
	}
	if len(users.Apps) == 1 {
		commands = append(commands, "muster app restart "+users.Apps[0])
	} else if len(users.Apps) > 1 {
		commands = append(commands, "muster app restart APP")
	}
	if len(users.Agents) == 1 {
		commands = append(commands, "muster declare restart "+strings.Replace(users.Agents[0], "/", " ", 1))
	} else if len(users.Agents) > 1 { // no health check gates these restarts
		commands = append(commands, "muster declare restart HIVE AGENT, one at a time")
	}
	return text + "; to roll out the newest, run " + strings.Join(commands, " and ")
}

var statusSection = &spec.StatusSection{Title: "secrets", More: listCommand, Ops: []string{"list"}, Optional: true, Look: summarize}

const listCommand = "muster secret list"

// summarize lists only the secrets that need a remark, because a replica of an earlier release does not
// say whether the others are up to date. An older version in use is no fault: it is a step of every
// rotation, and only the operator knows whether the old value still works.
func summarize(ctx context.Context, call spec.AskOp) (sum spec.Summary, err error) {
	for query := (wire.SecretQuery{}); ; {
		var page wire.Secrets
		if err := call(ctx, "list", query, &page); err != nil {
			return sum, err
		}
		for _, s := range page.Secrets {
			finding := spec.Finding{Name: s.Secret, Grade: spec.InProgress, Detail: s.Warning, More: listCommand + " --names " + s.Secret}
			switch {
			case s.Error != "":
				finding.State, finding.Grade, finding.Detail = "unreadable", spec.Faulty, cmp.Or(s.Warning, "its record cannot be decoded")
			case s.Outdated != nil:
				finding.State, finding.Since = "not rolled out", s.Set
			case s.Warning != "":
				finding.State = "not checked"
			default:
				continue
			}
			sum.Add(finding)
		}
		if query.After = page.Next; query.After == "" {
			return sum, nil
		}
	}
}
