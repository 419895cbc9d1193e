package quorum

import (
	"errors"
	"fmt"

	"muster/wire"
)

// This file holds the validation rules for a trust quorum's configuration and requests.

// Limits on the size of a trust quorum. Recovering the secret takes the shares of a majority, which
// with fewer than three members would be every member. A rack holds at most 32 sleds.
const (
	MinMembers = 3
	MaxMembers = 32
)

// MaxEpoch is the highest valid epoch, chosen so that an epoch fits in a signed 64-bit integer. The
// lowest valid epoch is 1.
const MaxEpoch = 1<<63 - 1

// A Rule identifies a validation rule for a configuration or a request.
type Rule string

// The complete list of validation rules.
const (
	RuleMembershipSize       Rule = "membership_size"        // there are 3 to 32 members
	RuleDuplicateMember      Rule = "duplicate_member"       // no sled is listed twice
	RuleName                 Rule = "name"                   // part and serial numbers match wire.NamePattern
	RuleThreshold            Rule = "threshold"              // the threshold is a majority of the members
	RuleEpoch                Rule = "epoch"                  // the epoch is between 1 and MaxEpoch
	RuleRackID               Rule = "rack_id"                // the rack ID matches wire.NamePattern
	RuleCoordinatorIsMember  Rule = "coordinator_is_member"  // the sled that generated the shares is a member
	RuleMemberOrder          Rule = "member_order"           // members are sorted by part, then serial number
	RuleEncryptedRackSecrets Rule = "encrypted_rack_secrets" // the salt and ciphertext have valid lengths
	RulePriorEpoch           Rule = "prior_epoch"            // prior secrets are non-empty and from earlier epochs
)

// A RuleError describes one rule violation. Its message may contain numbers and list indexes from
// the request, but never strings from it.
type RuleError struct {
	Rule Rule
	// Field is the JSON path of the invalid value, such as "members[3][0].part_number".
	Field string
	// Problem is a human-readable description of the violation.
	Problem string
}

// Error returns the field, the problem and the rule.
func (e *RuleError) Error() string {
	return fmt.Sprintf("%s: %s (rule %s)", e.Field, e.Problem, e.Rule)
}

// Violations returns the rule violations in err, in the order in which they were found. It returns nil
// if err is nil or is not a validation error.
func Violations(err error) []*RuleError {
	var list ruleErrors
	var single *RuleError
	switch {
	case errors.As(err, &list):
		return list
	case errors.As(err, &single):
		return []*RuleError{single}
	}
	return nil
}

// ruleErrors collects all rule violations of one configuration or request.
type ruleErrors []*RuleError

func (l ruleErrors) Error() string {
	if len(l) == 1 {
		return l[0].Error()
	}
	return fmt.Sprintf("%v; and %d more", l[0], len(l)-1)
}

func (l ruleErrors) Unwrap() []error {
	all := make([]error, len(l))
	for i, e := range l {
		all[i] = e
	}
	return all
}

func (l *ruleErrors) add(rule Rule, field, format string, args ...any) {
	*l = append(*l, &RuleError{Rule: rule, Field: field, Problem: fmt.Sprintf(format, args...)})
}

// addAll appends the rule violations in err, which may be nil.
func (l *ruleErrors) addAll(err error) {
	*l = append(*l, Violations(err)...)
}

// err returns l as an error, or nil if l is empty.
func (l ruleErrors) err() error {
	if len(l) == 0 {
		return nil
	}
	return l
}

// Threshold returns the number of shares needed to recover the rack secret in a trust quorum of n
// members. It is a simple majority.
func Threshold(n int) int { return n/2 + 1 }

// Tolerance returns the crash tolerance of a trust quorum of n members: how many members beyond the
// threshold must have committed an epoch before a later epoch may supersede it. That many members
// can then be lost permanently while the epoch's secret remains recoverable.
func Tolerance(n int) int {
	switch {
	case n <= 4:
		return 0
	case n <= 8:
		return 1
	case n <= 15:
		return 2
	case n <= 23:
		return 3
	}
	return 4
}

// CheckSize returns a violation of RuleMembershipSize unless n is between 3 and 32. In all Check
// functions, field is the JSON path to use in the error.
func CheckSize(field string, n int) error {
	if n < MinMembers || n > MaxMembers {
		return &RuleError{RuleMembershipSize, field,
			fmt.Sprintf("want %d to %d members, got %d", MinMembers, MaxMembers, n)}
	}
	return nil
}

// CheckNames returns a violation for each baseboard that is malformed (RuleName) or repeats an
// earlier entry (RuleDuplicateMember). The errors use paths such as field[i].part_number and
// field[i]. It does not check the size or order of the list.
func CheckNames(field string, boards []wire.Baseboard) error {
	return checkNames(boards, func(i int) string { return fmt.Sprintf("%s[%d]", field, i) })
}

// checkNames implements CheckNames. path returns the JSON path of the i-th baseboard.
func checkNames(boards []wire.Baseboard, path func(int) string) error {
	var violations ruleErrors
	firstIndex := make(map[wire.Baseboard]int, len(boards))
	for i, b := range boards {
		if nameErr, invalid := errors.AsType[*wire.NameError](b.Check()); invalid {
			violations.add(RuleName, path(i)+"."+nameErr.Field, "must match %s", wire.NamePattern)
			continue
		}
		if j, seen := firstIndex[b]; seen {
			violations.add(RuleDuplicateMember, path(i), "is the same sled as %s", path(j))
			continue
		}
		firstIndex[b] = i
	}
	return violations.err()
}

// CheckMembers applies CheckSize and CheckNames.
func CheckMembers(field string, boards []wire.Baseboard) error {
	var violations ruleErrors
	violations.addAll(CheckSize(field, len(boards)))
	violations.addAll(CheckNames(field, boards))
	return violations.err()
}

// CheckThreshold returns a violation of RuleThreshold unless threshold equals Threshold(n).
func CheckThreshold(field string, threshold, n int) error {
	if want := Threshold(n); threshold != want {
		return &RuleError{RuleThreshold, field,
			fmt.Sprintf("want %d for %d members, got %d", want, n, threshold)}
	}
	return nil
}

// CheckEpoch returns a violation of RuleEpoch unless epoch is between 1 and MaxEpoch.
func CheckEpoch(field string, epoch uint64) error {
	if epoch < 1 || epoch > MaxEpoch {
		return &RuleError{RuleEpoch, field, fmt.Sprintf("want 1 to 2^63-1, got %d", epoch)}
	}
	return nil
}

// CheckRackID returns a violation of RuleRackID unless id matches wire.NamePattern. Rack IDs are
// UUIDs in practice, but this package does not depend on that.
func CheckRackID(field, id string) error {
	if !wire.ValidName(id) {
		return &RuleError{RuleRackID, field, "must match " + wire.NamePattern}
	}
	return nil
}
