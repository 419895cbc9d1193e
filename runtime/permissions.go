package runtime

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// checkPermissions is the readiness check that compares the NATS permissions required by fns with the
// permissions that the server reports for this user. If the server does not report them, the check
// passes, unless the request got no reply and a subscription has been denied. If only permissions for
// features of newer releases are missing, the check passes and lists them in its Detail.
func (b *Bus) checkPermissions(ctx context.Context, fns []Function) Check {
	c := Check{Name: "permissions", OK: true}
	ctx, cancel := context.WithTimeout(ctx, b.link.Timeout())
	defer cancel()
	reply, err := b.link.NC.RequestWithContext(ctx, wire.APIUserInfo, nil)
	if err != nil {
		c.Detail = "unknown: no reply to " + wire.APIUserInfo
		// A denied subscription to the reply inbox would explain the missing reply.
		if denied := b.link.DeniedSubscription(); denied != "" {
			c.OK, c.Detail = false, wire.PermissionDenied+": this user may not subscribe to "+denied
		}
		return c
	}
	var info server.User
	if err := json.Unmarshal(reply.Data, &info); err != nil {
		c.Detail = "unknown: cannot decode the server's reply to " + wire.APIUserInfo
		return c
	}
	if missing := missingPermissions(&info, spec.RequiredPermissionsOf(fns, b.inboxPrefix())); len(missing) > 0 {
		c.OK, c.Detail = false, wire.PermissionDenied+": this user may not "+strings.Join(missing, "; ")
	} else if missing := missingPermissions(&info, PermissionsOf(fns, b.inboxPrefix())); len(missing) > 0 {
		c.Detail = "newer features are disabled; run muster perms again, reload the servers and restart this process. This user may not " + strings.Join(missing, "; ")
	} else if denied := b.deniedSubscription(); denied != "" {
		c.Detail = "restart this process: the permissions are correct now, but it was earlier denied a subscription to " + denied
	}
	return c
}

// inboxPrefix returns the prefix of this connection's reply subjects.
func (b *Bus) inboxPrefix() string { return cmp.Or(b.link.NC.Opts.InboxPrefix, wire.InboxDefault) }

// missingPermissions lists the permissions in need that u lacks. Each entry completes the sentence
// "this user may not ...".
func missingPermissions(u *server.User, need Permissions) []string {
	p := u.Data.Permissions
	if p == nil { // the user is unrestricted
		return nil
	}
	var missing []string
	for _, s := range need.Publish {
		switch {
		case p.Publish.Covers(s):
		// These wildcards are for custom functions, so a user may have exceptions to them.
		case (s == wire.APIStreamUpdate("*") || s == wire.Subject("*", "*", "*")) && slices.Contains(p.Publish.Allow, s):
		case strings.HasPrefix(s, wire.APIStreamCreate("")):
			// The permission to create streams is optional, because another process may have
			// created the buckets. A bucket that is missing and cannot be created fails its own
			// readiness check.
		case p.Responses != nil && wire.IsInbox(s): // covered by allow_responses
		default:
			missing = append(missing, "publish to "+s)
		}
	}
	for _, s := range need.Subscribe {
		if !p.Subscribe.Covers(s) {
			missing = append(missing, "subscribe to "+s)
		}
	}
	// need.Answers is true if the process replies to requests.
	if need.Answers && p.Responses == nil && !p.Publish.Covers(wire.InboxDefault+".>") {
		missing = append(missing, "reply to requests (allow_responses)")
	}
	return missing
}
