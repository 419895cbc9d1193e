package spec

import (
	"slices"
	"strings"

	"muster/wire"
)

// AccountBoundary lists the subjects that cross the boundary between Muster's two NATS accounts. The
// inside account has JetStream and Muster's own functions, which trust each other. The outside
// account has all other users, and imports these subjects.
//
// The boundary exists because NATS sends a reply to any subject that the caller names, regardless
// of the caller's permissions. Across accounts, that subject is in the caller's own account, which
// stores nothing, so a caller cannot use replies to write to a bucket.
//
// A reply must also not re-enter the inside account, which could happen if the caller names an
// imported subject as its reply subject. The server prevents that if the request and the reply
// subject are imported from the same export. The inside account therefore has one broad export,
// restricted to the outside account, for all requests with a single reply, and each import selects
// some of its subjects.
//
// Consumer pulls and service pings have several replies, and need separate exports, so their replies
// can re-enter. If the reply subject matches an import with a wildcard, the server forwards the
// reply under its own internal reply subject, where it is dropped. One gap remains: an import
// without a wildcard delivers the reply as a request. A request on any such import must therefore be
// harmless if its body is a ping reply or an event.
//
// The inside account imports nothing. If two accounts import from each other, nats-server 2.15.2
// reports one of them as having no JetStream while it loads their JWTs.
type AccountBoundary struct {
	// Asked lists the service imports: subjects on which outside users send requests to the inside.
	Asked []string
	// Heard lists the stream imports: subjects on which outside users receive messages from the
	// inside. They include the requests that Muster sends to services in the outside account.
	Heard []string
}

// AccountBoundaryOf derives the imports from the permissions of the users in each account. Where a
// role can have many users, pass one Permissions value with wildcards in place of the user's name.
func AccountBoundaryOf(inside, outside []Permissions) AccountBoundary {
	var b AccountBoundary
	var servedOutside []string // subjects on which outside users serve requests
	for _, p := range outside {
		// A user that creates push consumers receives their messages at its inbox.
		createsConsumers := slices.ContainsFunc(p.Publish, wire.IsAPIConsumerCreate)
		for _, s := range p.Subscribe {
			subject, queue, _ := strings.Cut(s, " ")
			switch {
			case queue != "": // Only services subscribe with a queue group.
				servedOutside = append(servedOutside, subject)
			case wire.IsDiscovery(subject): // The inside does not need micro discovery ($SRV) of outside users.
			// Ordinary replies reach an inbox without an import.
			case createsConsumers || !wire.IsInbox(subject):
				b.Heard = append(b.Heard, subject)
			}
		}
	}
	for _, p := range inside {
		for _, s := range p.Publish {
			if withinAny(s, servedOutside) {
				b.Heard = append(b.Heard, s)
			}
		}
	}
	for _, p := range outside {
		for _, s := range p.Publish {
			// Requests between outside users, and their replies, do not cross the boundary. Replies to the
			// inboxes of Muster's own functions do.
			staysOutside := withinAny(s, servedOutside) || wire.IsInbox(s) && !strings.HasPrefix(s, wire.Inbox(wire.Functions)+".")
			// The server provides APIUserInfo in every account.
			if s != wire.APIUserInfo && !staysOutside {
				b.Asked = append(b.Asked, s)
			}
		}
	}
	// No outside user may publish to APIInfo, but it must be imported. Otherwise the server itself
	// serves the whole JetStream API in the outside account, and its "JetStream not enabled" errors
	// compete with the real replies from the inside account.
	b.Asked = append(b.Asked, wire.APIInfo)
	return AccountBoundary{Asked: removeCovered(b.Asked), Heard: removeCovered(b.Heard)}
}

// removeCovered sorts patterns and returns those that no other pattern covers. If two imports
// matched the same subject, its messages would be delivered twice.
func removeCovered(patterns []string) []string {
	slices.Sort(patterns)
	patterns = slices.Compact(patterns)
	return slices.DeleteFunc(slices.Clone(patterns), func(s string) bool {
		return slices.ContainsFunc(patterns, func(other string) bool { return s != other && wire.Within(s, other) })
	})
}

func withinAny(s string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return wire.Within(s, pattern) })
}
