package caller

import (
	"fmt"
	"strings"
	"sync"

	"muster/internal/server/builtin"
	"muster/runtime/spec"
	"muster/wire"
)

var allFunctions = sync.OnceValue(builtin.Values)

// FindOp returns the function and op that subject addresses, and the names, such as that of a hive,
// that follow the op in the subject. op is nil if this release has no such op.
func FindOp(subject string) (function string, op *spec.Op, ids []string) {
	for _, fn := range allFunctions() {
		for i, op := range fn.Ops {
			rest, ok := strings.CutPrefix(subject+".", wire.Subject(fn.Name, op.Name)+".")
			if ids := strings.FieldsFunc(rest, func(r rune) bool { return r == '.' }); ok && len(ids) == len(op.IDs) {
				return fn.Name, &fn.Ops[i], ids
			}
		}
	}
	return "", nil, nil
}

// checkSubject rejects a subject with an empty token or an invalid name, because such a request
// would never be delivered to a function.
func checkSubject(subject string) error {
	for i, token := range strings.Split(subject, ".") {
		if i > 0 && !wire.ValidName(token) {
			if strings.HasPrefix(subject, wire.Subject(wire.Secret, "")) {
				token = "[hidden]" // it may be NAME=VALUE
			}
			return fmt.Errorf("invalid name %q in the subject: it must match %s", token, wire.NamePattern)
		}
	}
	return nil
}
