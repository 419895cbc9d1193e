package schema

import (
	"io"
	"math/big"
	"regexp"
	"strings"

	"muster/internal/exact"
	"muster/wire"
)

// This file lets a caller bound the cost of a schema that it does not trust.

// A Meter is called at the start of each check, with the size of the text. The check then calls poll
// before each step, and end at last, all on one goroutine. poll may block. If it returns a violation,
// that is the check's result.
type Meter func(size int) (poll func() *Violation, end func())

// Metered returns the same rules with a meter, which may be nil.
func (r *Rules) Metered(m Meter) *Rules {
	if r == nil {
		return nil
	}

	metered := *r
	metered.meter = m

	return &metered
}

// Postponed returns the error for a violation with IsPostponed.
func Postponed() *wire.Error {
	return wire.Errorf(wire.Busy, "the function is busy checking other values against its schemas; try again")
}

// pass is the state of one check.
type pass struct {
	poll    func() *Violation // nil without a meter
	stopped *Violation

	// The latest number that was compared with a bound. Several bounds usually apply to it.
	number exact.Number
	parsed *big.Rat
}

func (p *pass) isStopped() bool {
	if p.stopped == nil && p.poll != nil {
		p.stopped = p.poll()
	}

	return p.stopped != nil
}

// runesPerPoll bounds the work of a pattern between two polls.
const runesPerPoll = 256

// matches is like [regexp.Regexp.MatchString], but returns early once p is stopped.
func (p *pass) matches(pattern *regexp.Regexp, text string) bool {
	if p.poll == nil || len(text) <= runesPerPoll {
		return pattern.MatchString(text)
	}

	return pattern.MatchReader(&polledText{pass: p, text: strings.NewReader(text)})
}

type polledText struct {
	pass *pass
	text *strings.Reader
	read int
}

// ReadRune implements [io.RuneReader].
func (t *polledText) ReadRune() (r rune, size int, err error) {
	if t.read%runesPerPoll == 0 && t.pass.isStopped() {
		return 0, 0, io.EOF
	}
	t.read++

	return t.text.ReadRune()
}
