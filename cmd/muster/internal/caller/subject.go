package caller

import (
	"fmt"
	"strings"
	"sync"

	"muster/internal/custom"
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

// queueOf returns the token that names the function in the subject of a request or a trigger.
func queueOf(subject string) string {
	rest := strings.TrimPrefix(subject, strings.TrimSuffix(wire.AllTriggers(), ">"))
	name, _, _ := strings.Cut(strings.TrimPrefix(rest, "muster."), ".")
	return name
}

// checkSubject rejects a subject with an empty token or an invalid name, because such a request
// would never be delivered to a function.
func checkSubject(subject string) error {
	tokens := strings.Split(subject, ".")
	isCustom := custom.IsQueue(queueOf(subject))
	for i, token := range tokens {
		if _, isKey := wire.UnescapeKey(token); isCustom && i > 2 && i == len(tokens)-1 {
			if isKey {
				break
			} else if wire.CheckKey("key", token) == nil {
				return fmt.Errorf("invalid key %q in the subject: write %s, or run muster FUNCTION OP KEY, which escapes the key", token, wire.EscapeKey(token))
			}
		}
		if i > 0 && !wire.ValidName(token) {
			if strings.HasPrefix(subject, wire.Subject(wire.Secret, "")) {
				token = "[hidden]" // it may be NAME=VALUE
			}
			return fmt.Errorf("invalid name %q in the subject: it must match %s", token, wire.NamePattern)
		}
	}
	return nil
}
