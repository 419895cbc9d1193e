package core

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"

	"muster/wire"
)

// code is an error that a user has defined.
type code struct {
	code    wire.Code
	status  int
	message string
}

func (c *code) Error() string { return c.message }

// codes holds the codes of this program. Package-level variables define them, before any function
// exists.
var codes struct {
	sync.Mutex
	statuses map[wire.Code]int
	mistakes map[wire.Code]error
}

var codePattern = regexp.MustCompile(`^[A-Z][A-Za-z0-9]{0,63}$`)

// NewCode defines an error code.
func NewCode(name string, status int, message string) error {
	c := &code{wire.Code(name), status, message}
	codes.Lock()
	defer codes.Unlock()
	if codes.statuses == nil {
		codes.statuses, codes.mistakes = map[wire.Code]int{}, map[wire.Code]error{}
	}
	if err := checkCode(c.code, status, codes.statuses[c.code]); err != nil {
		codes.mistakes[c.code] = err
	} else {
		codes.statuses[c.code] = status
	}
	return c
}

// checkCode returns an error unless a code can have a status. earlier is the one that it has, or 0.
func checkCode(name wire.Code, status, earlier int) error {
	switch earlier := cmp.Or(wire.Codes()[name], earlier, status); {
	case !codePattern.MatchString(string(name)):
		return fmt.Errorf("code %.80q must be one word in CamelCase", name)
	case (status < 400 || status > 499) && status != 503:
		return fmt.Errorf("code %s: the status must be 400 to 499, or 503, not %d", name, status)
	case earlier != status:
		return fmt.Errorf("code %s already has the status %d", name, earlier)
	}
	return nil
}

func definedStatuses() map[wire.Code]int {
	codes.Lock()
	defer codes.Unlock()
	return maps.Clone(codes.statuses)
}

func definedCodes() []wire.Code { return slices.Sorted(maps.Keys(definedStatuses())) }

func codeMistakes() (all []error) {
	codes.Lock()
	defer codes.Unlock()
	for _, name := range slices.Sorted(maps.Keys(codes.mistakes)) {
		all = append(all, codes.mistakes[name])
	}
	return all
}

// WireError converts a handler's error to the error for its caller.
func WireError(err error) *wire.Error {
	if c, ok := errors.AsType[*code](err); ok {
		return wire.Errorf(c.code, "%v", err).WithStatus(c.status).Because(err)
	}
	return wire.AsError(err)
}
