package custom

import (
	"fmt"
	"regexp"
	"strings"

	"muster/wire"
)

// This file defines how the messages of an application's subjects, such as git.push.*, reach a
// function. They wait in the function's source stream. With NATS accounts, a grant maps the subjects
// to [SourceSubject], so the stream receives nothing without one. Without accounts, the stream
// captures the subjects themselves.

// OpSubscribe is the registry's op that creates a source stream. It takes a [Subscribe], and is
// answered with an empty object.
const OpSubscribe = "subscribe"

// Subscribe is a replica's request for the messages of one pattern.
type Subscribe struct {
	// Only, if not empty, lists all patterns of the function. The stream stops capturing any others.
	Only []string `json:"only,omitempty"`
}

// SubscribeSubject returns the subject of a [Subscribe]. It ends in the pattern as one token, so that
// a replica can tell from its permissions whether the pattern is granted.
func SubscribeSubject(function, pattern string) string {
	return wire.Subject(wire.Registry, OpSubscribe, function, wire.EscapeKey(pattern))
}

// SourceStream returns the name of the stream in which a function's messages wait.
func SourceStream(function string) string { return "MUSTER_IN_" + function }

// SourceSubject returns the name under which a granted subject enters a function's source stream.
func SourceSubject(function, subject string) string { return "_SOURCE." + function + "." + subject }

// Limits of the patterns of one user.
const (
	MaxPatterns   = 16
	maxPatternLen = 128
)

// patternRegexp excludes system subjects, inboxes and aliases, which begin with $ or _.
var patternRegexp = regexp.MustCompile(`^[A-Za-z0-9][\w-]*(\.([\w-]+|\*))*(\.>)?$`)

// CheckPattern returns an error unless pattern matches only subjects of applications.
func CheckPattern(pattern string) error {
	if len(pattern) > maxPatternLen || !patternRegexp.MatchString(pattern) {
		return fmt.Errorf("invalid subject %.80q: write up to %d letters, digits, _ and - in tokens such as git.push.*, "+
			"with a letter or digit first and > only last", pattern, maxPatternLen)
	}
	if Overlap(pattern, wire.FunctionSubjects("*")) || Overlap(pattern, wire.CallSubject("*")) {
		return fmt.Errorf("the subject %s is Muster's own; choose another first token", pattern)
	}
	return nil
}

// CheckPatterns returns an error if a pattern is invalid, or if a subject matches two of them.
func CheckPatterns(patterns []string) error {
	if len(patterns) > MaxPatterns {
		return fmt.Errorf("%d subjects are too many; the limit is %d", len(patterns), MaxPatterns)
	}
	for i, pattern := range patterns {
		if err := CheckPattern(pattern); err != nil {
			return err
		}
		for _, earlier := range patterns[:i] {
			if Overlap(earlier, pattern) {
				return fmt.Errorf("the subjects %s and %s overlap; a message may match only one", earlier, pattern)
			}
		}
	}
	return nil
}

// Overlap reports whether some subject matches both patterns.
func Overlap(a, b string) bool {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(x), len(y)) {
		if x[i] == ">" || y[i] == ">" {
			return true
		} else if x[i] != y[i] && x[i] != "*" && y[i] != "*" {
			return false
		}
	}
	return len(x) == len(y)
}
