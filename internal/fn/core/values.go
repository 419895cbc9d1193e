package core

import (
	"cmp"
	"errors"
	"reflect"

	"muster/internal/schema"
	"muster/runtime/payload"
	"muster/wire"
)

// This file enforces the schemas of requests, records and replies.

// requestCheck returns the check of a body for the type In, apart from what decoding it checks. what
// describes the body in a mistake.
func requestCheck[In any](f *Function, what string) func(body []byte) error {
	return bodyCheck(compileRules[In](f, what, schema.Compile))
}

func bodyCheck(rules *schema.Rules) func(body []byte) error {
	return func(body []byte) error {
		if err := checkDepth(body); err != nil {
			return err
		}

		v := rules.Check(body)
		if v == nil {
			return nil
		}
		if v.IsPostponed {
			return schema.Postponed()
		}
		return wire.Invalid(v.Field, "%s", describeViolation(v))
	}
}

// isPostponed reports whether the error of a check says nothing about the body.
func isPostponed(err error) bool { return err != nil && wire.AsError(err).Code == wire.Busy }

// compileRules records a mistake unless T and its schema are usable. The rules are then nil.
func compileRules[T any](f *Function, what string, compile func(reflect.Type) (*schema.Rules, error)) (rules *schema.Rules) {
	err := checkType[T]()
	if err == nil {
		rules, err = compile(reflect.TypeFor[T]())
	}
	f.check(what, err)
	return rules
}

// checkOutcome returns an error if a handler's record or reply breaks its schema. A stored record that
// breaks it already, because the schema was different then, exempts both, so that it stays usable.
func (o *Op) checkOutcome(f *Function, stored Record, out Outcome) error {
	what, v := "the reply of", o.replyRules.Check(out.Reply)
	if out.Changed && out.Record.Value != nil {
		if inRecord := f.recordRules.Check(out.Record.known); inRecord != nil {
			what, v = "the record after", inRecord
		}
	}
	if v == nil {
		return nil
	}

	var before *schema.Violation
	if stored.Value != nil && !v.IsPostponed {
		before = f.recordRules.Check(stored.known)
	}
	if cmp.Or(before, v).IsPostponed {
		return schema.Postponed()
	}
	if before != nil {
		return nil
	}

	e := wire.Errorf(wire.Internal, "%s %s would break its schema, and nothing was stored: %s", what, o.Name, describeViolation(v))
	return e.Because(errors.New(e.Message))
}

func describeViolation(v *schema.Violation) string {
	if v.Field == "" {
		return "the object " + v.Problem
	}
	return "field " + payload.Printable(v.Field) + " " + v.Problem
}
