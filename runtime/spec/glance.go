package spec

import (
	"context"
	"time"
)

// Glance is a function's part of `muster status` and of the board. It runs where those do, not in a replica, and knows only what
// the function's ops answer.
type Glance struct {
	Title string   // what it counts, as "hives"
	More  string   // the command that lists them all
	Ops   []string // that Look asks for; they change nothing
	Look  func(ctx context.Context, ask AskOp) (Summary, error)
}

// AskOp asks for an op of the function and decodes the reply. Several goroutines may use it.
type AskOp func(ctx context.Context, op string, body, reply any, ids ...string) error

// Summary is how the things of one function are. Its texts may hold anything: whoever shows them keeps them text.
type Summary struct {
	Counts   []Count       // a thing is in at most one that is not Well; those of 0 are not shown
	Findings []Finding     // things that are not simply well. They are shown worst first, otherwise in this order, and no more than FindingsMax
	Age      time.Duration // of what the replica knew
	Stale    bool          // the replica cannot see whether it is still so
}

// FindingsMax is how many findings of a summary are shown at most.
const FindingsMax = 50

// Count is how many things are in a state.
type Count struct {
	State string `json:"state"` // reads well behind a number: "in sync"
	N     int    `json:"count"`
	Grade Grade  `json:"grade"`
}

// Finding is one thing that is worth a look.
type Finding struct {
	Name   string    `json:"name"`
	State  string    `json:"state"` // that of its Count
	Grade  Grade     `json:"grade"`
	Since  time.Time `json:"since,omitzero"` // zero: not known
	Detail string    `json:"detail"`         // one line
	More   string    `json:"more"`           // the command that shows more
}

// Grade is how much something needs an operator.
type Grade string

// Grades.
const (
	Well     Grade = "well"
	UnderWay Grade = "under_way" // worth knowing, and no fault
	Wrong    Grade = "wrong"     // `muster status` ends with 1
)

// Add counts one thing under its state, and keeps it as a finding unless it is well.
func (s *Summary) Add(f Finding) {
	if f.Grade != Well {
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
