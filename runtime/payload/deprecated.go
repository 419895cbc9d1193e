package payload

import (
	"reflect"

	"github.com/invopop/jsonschema"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [WithPosition].
func Pointed(e *wire.Error, body []byte) *wire.Error { return WithPosition(e, body) }

// Deprecated: Use [AdjustSchema].
func NoBlanks(s *jsonschema.Schema, t reflect.Type) { AdjustSchema(s, t) }

// Deprecated: Use [GuessFormat].
func WhatIs(text []byte) string { return GuessFormat(text) }
