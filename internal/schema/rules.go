package schema

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/invopop/jsonschema"

	"muster/internal/exact"
)

// Rules checks what a type's schema requires and decoding into that type does not. That is the
// keywords from tags and JSONSchema methods, and two values that a decoder would change: a number
// with more digits than its float holds, and null as an element that would become 0, "" or false.
// Nil Rules accept everything.
type Rules struct {
	root        check
	meter       Meter // may be nil
	hasKeywords bool
	floatBits   int // of the type's smallest float; 0 if it has none
}

// A Violation is a value that breaks a rule. It does not quote the value, which may be a secret.
type Violation struct {
	Field   string // a path such as lines[0].price; "" for the whole value
	Problem string // such as "must be at most 10"
	// IsPostponed means that a [Meter] had no time for the check, so the value may be valid.
	IsPostponed bool
}

// check returns the first violation in a value from [exact.Tree], or nil.
type check func(p *pass, value any) *Violation

func violation(format string, args ...any) *Violation {
	return &Violation{Problem: fmt.Sprintf(format, args...)}
}

// maxField is the length in bytes at which a Violation's field is cut.
const maxField = 200

// within makes v's field relative to the parent of its value. step is ".name" or "[index]".
func (v *Violation) within(step string) *Violation {
	v.Field = step + v.Field
	v.Field = v.Field[:min(len(v.Field), maxField+2)]
	return v
}

// Check returns the first violation in JSON text, or nil. It leaves malformed text to the decoder. A
// field that is null counts as omitted. For a type without keywords, Check usually just scans the text.
func (r *Rules) Check(text []byte) *Violation {
	if r == nil || !r.hasKeywords && !bytes.Contains(text, []byte("null")) && (r.floatBits == 0 || !exact.MayRound(text, r.floatBits)) {
		return nil
	}
	if len(bytes.TrimSpace(text)) == 0 {
		text = []byte("{}")
	}

	var p pass
	if r.meter != nil {
		poll, end := r.meter(len(text))
		defer end()
		p.poll = poll
	}
	if p.isStopped() {
		return p.stopped
	}

	tree, err := exact.Tree(text)
	if err != nil {
		return nil // the decoder explains that better
	}
	v := r.root(&p, tree)
	if p.stopped != nil {
		return p.stopped
	}
	if v != nil {
		if v.Field = strings.TrimPrefix(v.Field, "."); len(v.Field) > maxField {
			v.Field = strings.ToValidUTF8(v.Field[:maxField], "") + "…"
		}
	}
	return v
}

// Compile returns the rules of t. It fails if t's schema has a keyword that cannot be enforced.
func Compile(t reflect.Type) (*Rules, error) { return new(compiler).rules(t) }

// CompileEncoded is like [Compile] for text that is encoded from a value of type t. A field may have
// its zero value there, which a program cannot tell from an omitted one. The rules are nil if t has no
// keywords.
func CompileEncoded(t reflect.Type) (*Rules, error) {
	rules, err := (&compiler{allowsZero: true}).rules(t)
	if !rules.hasKeywords {
		rules = nil
	}
	return rules, err
}

// FromPublished returns the rules of a schema that another process has published, which may be
// malformed. They include types, required fields and unknown fields. They accept whatever only the
// Go type could decide, such as null, and ignore keywords that cannot be enforced.
func FromPublished(s *jsonschema.Schema) *Rules {
	c := compiler{isPublished: true}
	c.root, c.hasKeywords = c.compile(s), true
	return &c.Rules
}

type compiler struct {
	Rules
	isPublished, allowsZero bool

	roots map[reflect.Type]*check
	types map[*jsonschema.Schema]reflect.Type // the Go type, unless a tag or method made the schema
	errs  []error
}

func (c *compiler) rules(t reflect.Type) (*Rules, error) {
	c.roots, c.types = map[reflect.Type]*check{}, map[*jsonschema.Schema]reflect.Type{}
	c.root = c.compileType(t)
	return &c.Rules, errors.Join(c.errs...)
}

func (c *compiler) compileType(t reflect.Type) check {
	root := c.roots[t]
	if root == nil {
		root = new(check)
		c.roots[t] = root
		s := reflectType(t, true)
		visit(s, t, func(s *jsonschema.Schema, t reflect.Type) {
			if !describesItself(deref(t)) && t.Kind() != reflect.Interface {
				c.types[s] = t
				omitDecoded(s, deref(t))
			}
		})
		*root = c.compile(s)
	}
	return func(p *pass, value any) *Violation { return (*root)(p, value) }
}

// omitDecoded removes the keywords that decoding into t enforces.
func omitDecoded(s *jsonschema.Schema, t reflect.Type) {
	s.Type = ""
	switch {
	case encodesItself(t):
		s.Format = ""
	case t.Kind() == reflect.Array:
		s.MinItems, s.MaxItems = nil, nil
	}
	// The option omitzero or omitempty decides whether a field is required, unless a tag overrides it.
	for _, f := range fields(t) {
		if name, options, _ := strings.Cut(f.Tag.Get("json"), ","); !strings.Contains(options, "omit") {
			s.Required = slices.DeleteFunc(s.Required, func(required string) bool { return required == name })
		}
	}
}

func (c *compiler) compile(s *jsonschema.Schema) check {
	if s == nil {
		return func(*pass, any) *Violation { return nil }
	}
	inner := withoutNull(s)
	isNullable, s := inner != s, inner
	checks := c.keywords(s)
	c.hasKeywords = c.hasKeywords || len(checks) > 0
	if t := c.types[s]; t != nil {
		checks = append(c.goType(s, t), checks...)
	}
	checks = append(checks, c.items(s), c.members(s))
	return func(p *pass, value any) *Violation {
		if p.isStopped() {
			return &Violation{} // it only ends the callers' loops
		}
		if value == nil && (isNullable || c.isPublished) {
			return nil
		}
		for _, check := range checks {
			if v := check(p, value); v != nil {
				return v
			}
		}
		return nil
	}
}

// goType returns the checks that follow from the Go type of a schema.
func (c *compiler) goType(s *jsonschema.Schema, t reflect.Type) (checks []check) {
	bare := deref(t)
	if s.Comments == recursion {
		return []check{c.compileType(bare)}
	} else if encodesItself(bare) && bare != reflect.TypeFor[exact.Number]() {
		return nil
	}
	if kind := t.Kind(); kind <= reflect.Float64 || kind == reflect.String {
		checks = append(checks, rule(func(value any) bool { return value != nil }, "must not be null"))
	}
	if kind := bare.Kind(); kind == reflect.Float32 || kind == reflect.Float64 {
		bits := bare.Bits()
		c.floatBits = min(cmp.Or(c.floatBits, bits), bits)
		checks = append(checks, ruleFor(func(n exact.Number) bool { return n.FitsFloat(bits) },
			"would be rounded, because it is a float%d; give it at most %d significant digits", bits, map[int]int{32: 6, 64: 15}[bits]))
	}
	return checks
}

func (c *compiler) items(s *jsonschema.Schema) check {
	element := c.compile(s.Items)
	return func(p *pass, value any) *Violation {
		list, _ := value.([]any)
		for i, item := range list {
			if v := element(p, item); v != nil {
				return v.within("[" + strconv.Itoa(i) + "]")
			}
		}
		return nil
	}
}

func (c *compiler) members(s *jsonschema.Schema) check {
	properties, patterns := map[string]check{}, map[*regexp.Regexp]check{}
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		known := len(c.errs)
		properties[p.Key] = c.compile(p.Value)
		for i, err := range c.errs[known:] {
			c.errs[known+i] = fmt.Errorf("field %s: %w", p.Key, err)
		}
	}
	for pattern, element := range s.PatternProperties {
		patterns[c.regexp(pattern)] = c.compile(element)
	}
	others := c.compile(nil)
	if s.AdditionalProperties != jsonschema.FalseSchema || c.types[s] == nil { // else the decoder decides
		others = c.compile(s.AdditionalProperties)
	}
	return func(p *pass, value any) *Violation {
		object, _ := value.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(object)) {
			if p.isStopped() {
				break
			}
			member, isField := properties[name]
			if isField && (object[name] == nil || c.allowsZero && isZero(object[name])) {
				continue
			}
			for pattern, element := range patterns {
				if member == nil && p.matches(pattern, name) {
					member = element
				}
			}
			if member == nil {
				member = others
			}
			if v := member(p, object[name]); v != nil {
				return v.within("." + name)
			}
		}
		return nil
	}
}

func isZero(value any) bool {
	switch v := value.(type) {
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	}
	return value == "" || value == false || value == exact.Number("0")
}

func (c *compiler) regexp(pattern string) *regexp.Regexp {
	compiled, err := regexp.Compile(pattern)
	if err != nil {
		c.errs = append(c.errs, fmt.Errorf("the pattern must be in Go's syntax: %w", err))
		return regexp.MustCompile("")
	}
	return compiled
}
