package spec

import (
	"context"
	"slices"
	"strings"
	"time"

	"muster/internal/fleet"
)

// StatusSection describes the section that a function contributes to `muster status` and to the
// board. Its Look callback runs in the process that displays the status, so it can get information
// only by sending requests to the function's ops.
type StatusSection struct {
	Title string   // the items that the section counts, such as "services"
	More  string   // the command that lists all items
	Ops   []string // the read-only ops that Look and the board's pages call; used to derive permissions
	// Optional means that Muster works without the function. Its absence is then no fault unless it has
	// records, and its section is left out while it has nothing to show.
	Optional bool

	// Look fetches the current status. If it is nil, status only checks that the function has a replica.
	Look func(ctx context.Context, call AskOp) (Summary, error)
}

// AskOp sends a request to one of the function's ops and decodes the reply. ids are the names that
// follow the op in the subject. An AskOp is safe for concurrent use.
type AskOp func(ctx context.Context, op string, body, reply any, ids ...string) error

// Summary is the status of the items that one function manages. Its strings are untrusted, so code
// that displays them must escape control characters and markup.
type Summary struct {
	// Counts has the number of items in each state. An item is in at most one count whose grade is not
	// [Healthy]. Counts of 0 are not shown.
	Counts []Count
	// Findings lists the items whose grade is not [Healthy]. Up to [FindingsMax] are shown, worst
	// grade first and, within a grade, in the order of this slice.
	Findings []Finding
	// Age is how old the function's data was when it replied, for example because it was cached.
	Age time.Duration
	// Stale is true if the function could not verify that this data is current.
	Stale bool
}

// FindingsMax is the maximum number of findings shown for one summary.
const FindingsMax = 50

// Count is the number of items in one state.
type Count struct {
	State string `json:"state"` // displayed after the number, as in "3 in sync"
	N     int    `json:"count"`
	Grade Grade  `json:"grade"`
}

// Finding describes one item that may need an operator's attention.
type Finding struct {
	Name   string    `json:"name"`
	State  string    `json:"state"` // the State of the [Count] that includes the item
	Grade  Grade     `json:"grade"`
	Since  time.Time `json:"since,omitzero"` // when it entered that state; zero if unknown
	Detail string    `json:"detail"`         // a one-line explanation
	More   string    `json:"more"`           // the command that shows the item's details

	// Parts, if set, is Detail divided among the agents that it concerns. It is a pointer so that a
	// Finding stays comparable.
	Parts *[]Part `json:"-"`
}

// Part is what is wrong with one agent or, if Agent is "", with the item as a whole.
type Part struct{ Agent, Text string }

// JoinParts returns the [Finding.Detail] for parts. Agents with the same text share it.
func JoinParts(parts []Part) string {
	var texts []string
	agents := map[string][]string{}
	for _, p := range parts {
		if !slices.Contains(texts, p.Text) {
			texts = append(texts, p.Text)
		}
		if p.Agent != "" {
			agents[p.Text] = append(agents[p.Text], p.Agent)
		}
	}
	for i, text := range texts {
		if names := strings.Join(agents[text], ", "); names != "" && !strings.HasPrefix(text, names+" ") {
			texts[i] = names + ": " + text
		}
	}
	return strings.Join(texts, "; ")
}

// Grade is the severity of a state.
type Grade = fleet.Grade

// Grades, from least to most severe.
const (
	Healthy    Grade = fleet.Healthy    // healthy
	InProgress Grade = fleet.InProgress // in progress or informational; not a fault
	Faulty     Grade = fleet.Faulty     // a fault; `muster status` exits with 1
)

// Add counts the item f under its state and grade. Unless the grade is [Healthy], it also appends f
// to the findings.
func (s *Summary) Add(f Finding) {
	if f.Grade != Healthy {
		s.Findings = append(s.Findings, f)
	}
	for i, c := range s.Counts {
		if c.State == f.State && c.Grade == f.Grade {
			s.Counts[i].N++
			return
		}
	}
	s.Counts = append(s.Counts, Count{State: f.State, N: 1, Grade: f.Grade})
}
