package runtime

import (
	"cmp"
	"context"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// permitted compares what the functions need with what the server says that this user may. A server that does not say
// is no fault: what is refused then shows where it is used.
func (b *Bus) permitted(ctx context.Context, fns []Function) Check {
	c := Check{Name: "permissions", OK: true}
	ctx, cancel := context.WithTimeout(ctx, b.link.Timeout())
	defer cancel()
	reply, err := b.link.NC.RequestWithContext(ctx, wire.APIUserInfo, nil)
	if err != nil {
		c.Detail = "not known: no answer to " + wire.APIUserInfo
		if deaf := b.link.DeafTo(); deaf != "" { // the answer may not have been let through
			c.OK, c.Detail = false, wire.PermissionDenied+": this user may not subscribe to "+deaf
		}
		return c
	}
	var info server.User
	if err := json.Unmarshal(reply.Data, &info); err != nil {
		c.Detail = "not known: the server's answer to " + wire.APIUserInfo + " cannot be read"
		return c
	}
	if lacks := lackedBy(&info, spec.NeededOf(fns, b.inboxes())); len(lacks) > 0 {
		c.OK, c.Detail = false, wire.PermissionDenied+": this user may not "+strings.Join(lacks, "; ")
	} else if lacks := lackedBy(&info, PermissionsOf(fns, b.inboxes())); len(lacks) > 0 {
		c.Detail = "newer abilities are off; run muster perms again, reload the servers and restart this process. This user may not " + strings.Join(lacks, "; ")
	} else if deaf := b.link.DeafTo(); deaf != "" {
		c.Detail = "restart this process: it has its permissions now, but could not subscribe to " + deaf
	}
	return c
}

// inboxes is the prefix of this connection's inboxes.
func (b *Bus) inboxes() string { return cmp.Or(b.link.NC.Opts.InboxPrefix, wire.InboxDefault) }

// lackedBy lists what is needed and not there, in words for an operator.
func lackedBy(u *server.User, need Permissions) []string {
	p := u.Data.Permissions
	if p == nil {
		return nil
	}
	var lacks []string
	for _, s := range need.Publish {
		switch {
		case p.Publish.Covers(s):
		case strings.HasPrefix(s, wire.APIStreamCreate("")):
			// Who finds buckets that others made need not make any; one that is absent and cannot be made has a check of its own.
		case p.Responses != nil && wire.IsInbox(s): // it may answer anywhere
		default:
			lacks = append(lacks, "publish to "+s)
		}
	}
	for _, s := range need.Subscribe {
		if !p.Subscribe.Covers(s) {
			lacks = append(lacks, "subscribe to "+s)
		}
	}
	if need.Answers && p.Responses == nil && !p.Publish.Covers(wire.InboxDefault+".>") {
		lacks = append(lacks, "answer requests (allow_responses)")
	}
	return lacks
}
