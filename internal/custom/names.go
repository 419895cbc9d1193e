// Package custom holds what a custom function and the rest of Muster must agree on: the names of
// its streams and subjects, the access that an admin can grant it, and its requests to the
// registry. Start with [CheckName].
package custom

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"muster/wire"
)

// namePattern is the form of the names of custom functions and their ops. It has no underscore, so
// that the names which Muster derives from them cannot collide with a user's.
const namePattern = `^[a-z][a-z0-9]*(-[a-z0-9]+)*$`

const maxNameLen = 32

var nameRegexp = regexp.MustCompile(namePattern)

// reserved lists the names of Muster's commands, functions, subject prefixes and kinds of events,
// and those that are kept for later releases.
var reserved = strings.Fields(`
	admin all app apply asyncapi backup bench call certs completion dead declare event file fn function
	help hive join login logs man muster new perms rack register registry resolve rollout secret serve
	server service sled status topology trigger up user version watch`)

// CheckName returns an error unless name can be the name of a custom function.
func CheckName(name string) error {
	if slices.Contains(reserved, name) {
		return fmt.Errorf("the name %q is reserved by Muster; choose another", name)
	}
	return CheckWord(name)
}

// CheckWord returns an error unless name can be the name of an op, an effect or a function's key.
func CheckWord(name string) error {
	if len(name) > maxNameLen || !nameRegexp.MatchString(name) {
		return fmt.Errorf("invalid name %.80q: use up to %d lower-case letters, digits and inner hyphens, starting with a letter", name, maxNameLen)
	}
	return nil
}

// Bucket returns the name of the bucket that holds a function's records, timers and outbox.
func Bucket(function string) string { return "muster_fn_" + function }

// EventStream returns the name of the stream that holds a function's events.
func EventStream(function string) string { return "MUSTER_FN_" + function }

// IsEventStream reports whether stream holds the events of a built-in or a custom function.
func IsEventStream(stream string) bool {
	return stream == wire.StreamEvents || strings.HasPrefix(stream, EventStream(""))
}

// EventType returns the CloudEvents type of a function's events. Their kind is the function's name.
func EventType(function string) string { return wire.Subject(function, "changed", "v1") }

// Inbox returns the prefix of a function's reply subjects. It is not below that of the built-in
// functions, to which sleds may publish.
func Inbox(function string) string { return wire.Inbox("fn." + function) }

// Subjects with which a function replies to callers in other NATS accounts.
const (
	ImportedReplies = "_R_.>" // the server substitutes these for the reply subjects of imported requests
	AdminReplies    = wire.InboxDefault + "." + wire.Functions + ".admin.>"
)

// Jobs returns the name under which a function's effects are queued as triggers. They have their
// own consumer, so that an outage of an outside service does not delay the function's ops.
func Jobs(function string) string { return function + jobsSuffix }

const jobsSuffix = "_jobs"

// FunctionOf returns the function whose triggers or jobs a queue holds.
func FunctionOf(queue string) string { return strings.TrimSuffix(queue, jobsSuffix) }

// JobKeys returns the tokens that follow a job's name in its subject. There are two, so that the
// permission to trigger the ops of any custom function, which have one key, does not cover jobs.
func JobKeys(key string) []string { return []string{"for", key} }

// ReadSubject returns the second subject of a read-only op. Readers may use it for any function,
// because it reaches no op that changes a record.
func ReadSubject(function, op, token string) string { return wire.Subject(function, "view", op, token) }

// Source returns the CloudEvents source of a function's sends.
func Source(function string) string { return wire.EventSource("fn/" + function) }

// IsQueue reports whether name, from the subject of a trigger, may be that of a custom function or
// of its jobs.
func IsQueue(name string) bool { return CheckName(FunctionOf(name)) == nil }
