package wire

import "strings"

// This file builds and parses the NATS subjects of requests and replies. Other packages must use
// these helpers instead of spelling out subjects.

// Functions is the first part of the NATS user name of every replica, as in "function.all". The
// replicas' inboxes are therefore below the prefix that [Inbox] returns for Functions.
const Functions = "function"

// Names of functions, as they appear in subjects. See also [Rollout] and [Sled].
const (
	Declare = "declare" // stores declarations
	Join    = "join"    // adds racks to the fleet
	Resolve = "resolve" // provides service discovery
	Hive    = "hive"    // the `muster hive` process
)

const (
	root            = "muster"  // first token of all of Muster's own subjects
	namePrefix      = "muster-" // prefix of micro service and consumer names
	discoveryPrefix = "$SRV."
	heartbeatToken  = "_signs"

	// Second tokens of the subjects that are stored in streams instead of being served as requests.
	eventToken   = "event"   // changes to stored records
	triggerToken = "trigger" // triggers
	deadToken    = "dead"    // dead letters
)

// Subject returns the subject of a request: muster.<function>.<op>[.<id>…]. The ids are the names
// that the op acts on. Subject does not validate them; see [CheckName].
func Subject(function, op string, ids ...string) string {
	return strings.Join(append([]string{root, function, op}, ids...), ".")
}

// RequestSubjects returns the subscription subject of an op that takes the given number of ids.
// Unless that number is 0, the subject matches one or more ids, however many the op takes. A caller
// that puts a dot in a name then gets a validation error instead of a misleading "no responders".
func RequestSubjects(function, op string, ids int) string {
	if ids == 0 {
		return Subject(function, op)
	}
	return Subject(function, op, ">")
}

// FunctionSubjects returns the wildcard subject that matches all requests to a function.
func FunctionSubjects(function string) string { return root + "." + function + ".>" }

// SledSubjects returns the wildcard subject that matches one op on every sled. The wildcards stand
// for the sled's part and serial number.
func SledSubjects(op string) string { return root + "." + Sled + ".*.*." + op }

// HeartbeatSubject returns the subject on which the replicas of a function exchange heartbeats. It
// cannot collide with an op, because no op's name begins with an underscore.
func HeartbeatSubject(function string) string { return Subject(function, heartbeatToken) }

// IsHeartbeatSubject reports whether subject is the [HeartbeatSubject] of any function.
func IsHeartbeatSubject(subject string) bool {
	return strings.HasSuffix(subject, "."+heartbeatToken) && strings.HasPrefix(subject, root+".")
}

// SubjectIDs appends to ids the tokens that follow the op in a request subject, and returns the
// extended slice. It assumes that subject begins with "muster.<function>.<op>".
func SubjectIDs(ids []string, subject, function, op string) []string {
	prefixLen := len(root) + len(function) + len(op) + 2
	if len(subject) <= prefixLen || subject[prefixLen] != '.' {
		return ids
	}
	rest, more := subject[prefixLen+1:], true
	for more {
		var id string
		id, rest, more = strings.Cut(rest, ".")
		ids = append(ids, id)
	}
	return ids
}

// CallSubject adds the prefix "muster." to s unless s already has it. The command `muster call`
// accepts subjects in both forms.
func CallSubject(s string) string {
	if strings.HasPrefix(s, root+".") {
		return s
	}
	return root + "." + s
}

// Service returns the name of a function's NATS micro service, such as "muster-declare".
func Service(function string) string { return namePrefix + function }

// IsRequest reports whether subject is one of Muster's own and its messages are not stored in a
// stream. That is true of requests, and also of heartbeats ([HeartbeatSubject]).
func IsRequest(subject string) bool {
	rest, isMuster := strings.CutPrefix(subject, root+".")
	kind, _, _ := strings.Cut(rest, ".")
	return isMuster && kind != triggerToken && kind != deadToken && kind != eventToken
}

// QueueGroup returns the queue group in which a function's replicas subscribe.
func QueueGroup(function string) string { return function }

// SchemaID returns the $id of one of an op's JSON Schemas, such as "muster.declare.set.request.v1".
// part is "request" or "reply".
func SchemaID(function, op, part string) string { return Subject(function, op, part, "v1") }

// DiscoverySubjects returns the PING, INFO and STATS subjects to which a function subscribes as a
// NATS micro service.
func DiscoverySubjects(function string) []string {
	var all []string
	for _, verb := range []string{"PING", "INFO", "STATS"} {
		s := discoveryPrefix + verb
		all = append(all, s, s+"."+Service(function), s+"."+Service(function)+".*")
	}
	return all
}

// Ping returns the NATS micro subject on which every replica of a function replies with its identity.
func Ping(function string) string { return discoveryPrefix + "PING." + Service(function) }

// IsDiscovery reports whether subject belongs to the discovery protocol of NATS micro services.
func IsDiscovery(subject string) bool { return strings.HasPrefix(subject, discoveryPrefix) }

// InboxDefault is the default inbox prefix of NATS clients.
const InboxDefault = "_INBOX"

// Inbox returns the private inbox prefix of a NATS user, whose name has the form "<role>.<name>".
// The prefix is below [InboxDefault], so a permission for "_INBOX.>" covers it.
func Inbox(user string) string { return InboxDefault + "." + user }

// IsInbox reports whether it is safe to publish a reply to the given reply subject. It returns false
// for the empty subject, for system and JetStream subjects, and for Muster's own subjects.
//
// NATS does not check a reply subject against the caller's permissions, and the reply is published
// with the responder's permissions. Without this check, a caller could make Muster write to a bucket.
func IsInbox(reply string) bool {
	return reply != "" && reply[0] != '$' && !strings.HasPrefix(reply, root+".")
}
