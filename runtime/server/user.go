package server

import (
	"slices"
	"strings"

	"muster/wire"
)

// User is the server's reply to $SYS.REQ.USER.INFO, which describes the requesting NATS user. Nil
// Permissions mean that the user is unrestricted.
type User struct {
	Data struct {
		Permissions *struct {
			Publish   Subjects  `json:"publish"`
			Subscribe Subjects  `json:"subscribe"`
			Responses *struct{} `json:"responses"` // non-nil if the user may publish to reply subjects
		} `json:"permissions"`
	} `json:"data"`
}

// Subjects holds the allow and deny lists of a publish or subscribe permission. Each entry is a
// subject pattern, optionally followed by a space and a queue group.
type Subjects struct {
	Allow []string `json:"allow"`
	Deny  []string `json:"deny"`
}

// Covers reports whether required, which has the same form as a list entry, is fully matched by an
// Allow entry and overlaps no Deny entry. An empty Allow list allows everything that is not denied.
func (l Subjects) Covers(required string) bool {
	subject, queue, _ := strings.Cut(required, " ")
	for _, d := range l.Deny {
		denied, q, _ := strings.Cut(d, " ")
		if (q == "" || q == queue) && wire.Overlap(denied, subject) {
			return false
		}
	}
	if slices.Contains(l.Allow, required) { // the usual case, and much faster than matching each pattern
		return true
	}
	for _, a := range l.Allow {
		allowed, q, _ := strings.Cut(a, " ")
		if (q == "" || wire.Within(queue, q)) && wire.Within(subject, allowed) {
			return true
		}
	}
	return len(l.Allow) == 0
}
