package custom

import (
	"fmt"
	"slices"
	"strings"

	"muster/wire"
)

// Grants is what a function may access besides its own data.
type Grants struct {
	Sends  []string `json:"sends,omitempty"`  // ops of other functions, as FUNCTION.OP
	Events []string `json:"events,omitempty"` // kinds of events
	// Sources are patterns of applications' subjects. A function receives their messages. This is also
	// the only grant of a publisher, which may publish there.
	Sources []string `json:"subjects,omitempty"`
}

// MaxGrants limits the entries of a [Grants].
const MaxGrants = 64

// BuiltInKinds lists the kinds of the built-in functions' events.
var BuiltInKinds = []string{wire.EventKind(wire.EventHiveDeclared), wire.EventKind(wire.EventRackChanged), wire.EventKind(wire.EventResolved)}

// IsZero reports whether g grants nothing.
func (g Grants) IsZero() bool { return len(g.Sends)+len(g.Events)+len(g.Sources) == 0 }

// Check returns an error if an entry is malformed.
func (g Grants) Check() error {
	if n := len(g.Sends) + len(g.Events); n > MaxGrants {
		return fmt.Errorf("%d sends and events are too many; the limit is %d", n, MaxGrants)
	}
	for _, target := range g.Sends {
		function, op, _ := strings.Cut(target, ".")
		if !slices.Contains(wire.Triggerable(), function) && CheckName(function) != nil || CheckWord(op) != nil {
			return fmt.Errorf("cannot send to %.80q: write FUNCTION.OP, such as declare.set", target)
		}
	}
	for _, kind := range g.Events {
		if err := CheckKind(kind); err != nil {
			return err
		}
	}
	return CheckPatterns(g.Sources)
}

// CheckKind returns an error unless kind can be a kind of events.
func CheckKind(kind string) error {
	if !slices.Contains(BuiltInKinds, kind) && CheckName(kind) != nil {
		return fmt.Errorf("%.80q is not a kind of event: use %s or the name of a custom function", kind, strings.Join(BuiltInKinds, ", "))
	}
	return nil
}

// Subjects returns the subjects to which the grants let a function publish.
func (g Grants) Subjects(function string) (all []string) {
	for _, target := range g.Sends {
		to, op, _ := strings.Cut(target, ".")
		all = append(all, wire.TriggerSubject(to, op, ">"))
	}
	for _, kind := range g.Events {
		all = append(all, EventsSubject(function, kind))
	}
	for _, pattern := range g.Sources {
		all = append(all, SubscribeSubject(function, pattern))
	}
	if stream := SourceStream(function); len(g.Sources) > 0 {
		all = append(all, wire.APIStreamInfo(stream), wire.APIMessageGet(stream), wire.APIPurge(stream))
	}
	return all
}

// PrivateSubjects returns the subjects of the registry's ops that every function may request for
// itself, apart from [ReportSubject].
func PrivateSubjects(function string) []string {
	return []string{wire.Subject(wire.Registry, "grow", function), wire.Subject(wire.Registry, "define", function)}
}

// AwaitedSends returns the subjects on which a function has the registry make the sends whose replies
// it awaits. It makes those to itself directly.
func (g Grants) AwaitedSends(function string) (all []string) {
	for _, target := range g.Sends {
		all = append(all, wire.Subject(wire.Registry, OpSend, function, target))
	}
	return all
}

// RegistryReplies is the prefix of the subjects on which the registry receives the replies to such
// sends. It is within [AdminReplies], and no admin can have its last token as a name.
const RegistryReplies = wire.InboxDefault + "." + wire.Functions + ".admin._registry"

// Flags returns the flags of `muster user add` and `muster perms` that grant g.
func (g Grants) Flags() string {
	var flags []string
	if len(g.Sends) > 0 {
		flags = append(flags, "--sends "+strings.Join(g.Sends, ","))
	}
	if len(g.Events) > 0 {
		flags = append(flags, "--events "+strings.Join(g.Events, ","))
	}
	if len(g.Sources) > 0 {
		flags = append(flags, "--subjects '"+strings.Join(g.Sources, ",")+"'") // quoted for the shell
	}
	return strings.Join(flags, " ")
}
