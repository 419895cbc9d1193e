package schema

import (
	"cmp"
	stdjson "encoding/json"
	"fmt"
	"maps"
	"math"
	"math/big"
	"net/mail"
	"net/netip"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/invopop/jsonschema"

	"muster/internal/exact"
)

// This file has a check for each keyword of JSON Schema that restricts a single value.

// enforced are the keywords that restrict values and have a check. unenforced are those that have none.
var (
	enforced = strings.Fields(`type enum const allOf anyOf oneOf not minimum maximum exclusiveMinimum exclusiveMaximum multipleOf
		minLength maxLength pattern minItems maxItems uniqueItems minProperties maxProperties required`)
	unenforced = strings.Fields(`$ref $dynamicRef if dependentSchemas dependentRequired prefixItems contains propertyNames
		unevaluatedItems unevaluatedProperties`)
)

func rule(holds func(value any) bool, format string, args ...any) check {
	return func(_ *pass, value any) *Violation {
		if holds(value) {
			return nil
		}
		return violation(format, args...)
	}
}

// ruleFor is like rule, for a keyword that ignores values of other types than T.
func ruleFor[T any](holds func(T) bool, format string, args ...any) check {
	return rule(func(value any) bool {
		typed, applies := value.(T)
		return !applies || holds(typed)
	}, format, args...)
}

func (c *compiler) keywords(s *jsonschema.Schema) (checks []check) {
	encoded := c.tree(s)
	if encoded == false {
		return []check{func(*pass, any) *Violation { return violation("is not allowed") }}
	}
	published, _ := encoded.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(published)) {
		if _, isExtra := s.Extras[name]; slices.Contains(unenforced, name) {
			c.errs = append(c.errs, fmt.Errorf("the schema keyword %s cannot be enforced; remove it, and check the value in the handler", name))
		} else if isExtra && slices.Contains(enforced, name) {
			c.errs = append(c.errs, fmt.Errorf("the schema keyword %s is not enforced in the tag jsonschema_extras; move it to the tag jsonschema", name))
		}
	}
	if s.Type != "" {
		checks = append(checks, rule(func(value any) bool { return hasType(value, s.Type) }, "must be of the type %s", s.Type))
	}
	if s.Const != nil {
		checks = append(checks, c.enum([]any{s.Const}))
	}
	if len(s.Enum) > 0 {
		checks = append(checks, c.enum(s.Enum))
	}
	// The upper bounds come before the keywords whose cost they limit.
	checks = slices.Concat(checks, size(nil, s.MaxLength, "character", utf8.RuneCountInString), size(nil, s.MaxItems, "item", countItems))
	if s.Pattern != "" {
		checks = append(checks, c.pattern(s.Pattern))
	}
	if isValid := formats[s.Format]; isValid != nil {
		checks = append(checks, ruleFor(isValid, "must have the format %s", s.Format))
	}
	if s.UniqueItems {
		checks = append(checks, ruleFor(isUnique, "must not have the same item twice"))
	}
	for _, name := range s.Required {
		checks = append(checks, func(_ *pass, value any) *Violation {
			object, isObject := value.(map[string]any)
			if member, isPresent := object[name]; isObject && (!isPresent || member == nil && !c.isPublished) {
				return violation("is required").within("." + name)
			}
			return nil
		})
	}
	return slices.Concat(checks, c.bounds(s), c.combinations(s),
		size(s.MinLength, nil, "character", utf8.RuneCountInString),
		size(s.MinItems, nil, "item", countItems),
		size(s.MinProperties, s.MaxProperties, "field", func(object map[string]any) int { return len(object) }))
}

func countItems(list []any) int { return len(list) }

func (c *compiler) pattern(source string) check {
	pattern := c.regexp(source)

	return func(p *pass, value any) *Violation {
		if text, isText := value.(string); isText && !p.matches(pattern, text) {
			return violation("must match %s", source)
		}
		return nil
	}
}

// constants returns the values of alternatives that each allow only one, and otherwise nil.
func (c *compiler) constants(alternatives []*jsonschema.Schema) (values []any) {
	for _, s := range alternatives {
		if s == nil || s.Const == nil {
			return nil
		}

		plain := &jsonschema.Schema{Const: s.Const, Title: s.Title, Description: s.Description}
		if !reflect.DeepEqual(c.tree(s), c.tree(plain)) {
			return nil
		}
		values = append(values, s.Const)
	}

	return values
}

// tree returns a part of a schema as [exact.Tree] would decode it.
func (c *compiler) tree(part any) any {
	text, err := stdjson.Marshal(part) // the library's types are made for this encoder
	tree, errDecode := exact.Tree(text)
	if err = cmp.Or(err, errDecode); err != nil {
		c.errs = append(c.errs, fmt.Errorf("the schema is invalid: %w", err))
	}
	return tree
}

func hasType(value any, name string) bool {
	switch v := value.(type) {
	case exact.Number:
		return name == "number" || name == "integer" && !strings.Contains(v.Canonical(), "e-")
	case string:
		return name == "string"
	case bool:
		return name == "boolean"
	case []any:
		return name == "array"
	case map[string]any:
		return name == "object"
	}
	return name == "null"
}

func (c *compiler) enum(values []any) check {
	allowed, names := map[string]bool{}, []string{}
	for _, value := range values {
		if f, isFloat := value.(float64); isFloat && math.Abs(f) >= 1<<53 && c.isPublished { // decoding the schema may have rounded it
			return c.compile(nil)
		}
		allowed[identity(c.tree(value))] = true
		names = append(names, fmt.Sprint(value))
	}
	// null is left to the check of the type, which allows it for a pointer.
	return rule(func(value any) bool { return value == nil || allowed[identity(value)] }, "must be one of: %s", strings.Join(names, ", "))
}

func isUnique(list []any) bool {
	seen := map[string]bool{}
	for _, item := range list {
		seen[identity(item)] = true
	}
	return len(seen) == len(list)
}

// identity returns a text that two values share exactly if they are equal.
func identity(value any) string { return string(appendIdentity(nil, value)) }

func appendIdentity(b []byte, value any) []byte {
	switch v := value.(type) {
	case exact.Number:
		b = append(b, v.Canonical()...)
	case string:
		b = strconv.AppendQuote(b, v)
	case []any:
		b = append(b, '[')
		for _, item := range v {
			b = appendIdentity(b, item)
		}
		b = append(b, ']')
	case map[string]any:
		b = append(b, '{')
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b = appendIdentity(strconv.AppendQuote(b, name), v[name])
		}
		b = append(b, '}')
	default:
		b = fmt.Append(b, v)
	}
	return append(b, ',')
}

func size[T any](low, high *uint64, unit string, measure func(T) int) (checks []check) {
	count := func(n uint64) string {
		if n == 1 {
			return "1 " + unit
		}
		return fmt.Sprintf("%d %ss", n, unit)
	}
	if low != nil {
		checks = append(checks, ruleFor(func(v T) bool { return uint64(measure(v)) >= *low }, "must have at least %s", count(*low)))
	}
	if high != nil {
		checks = append(checks, ruleFor(func(v T) bool { return uint64(measure(v)) <= *high }, "must have at most %s", count(*high)))
	}
	return checks
}

// maxDigits bounds the cost of comparing a number: 1e999999 is short, but has a million digits.
const maxDigits = 1000

// rational returns the value of a number, or nil if it has too many digits.
func rational(n string) *big.Rat {
	_, power, _ := strings.Cut(strings.ToLower(n), "e")
	exponent, err := strconv.Atoi(cmp.Or(power, "0"))
	if err != nil || len(n) > maxDigits || exponent > maxDigits || exponent < -maxDigits {
		return nil
	}
	r, _ := new(big.Rat).SetString(n)
	return r
}

// bounds compares in decimal, so that 0.07 is a multiple of 0.01.
func (c *compiler) bounds(s *jsonschema.Schema) (checks []check) {
	add := func(text stdjson.Number, relation string, holds func(n, limit *big.Rat) bool) {
		if text == "" {
			return
		}
		limit := rational(string(text))
		if limit == nil {
			c.errs = append(c.errs, fmt.Errorf("the schema is invalid: no number can be %s %s", relation, text))
			return
		}

		problem := fmt.Sprintf("must be %s %s", relation, text)
		checks = append(checks, func(p *pass, value any) *Violation {
			number, isNumber := value.(exact.Number)
			if !isNumber {
				return nil
			}

			if number != p.number {
				p.number, p.parsed = number, rational(string(number))
			}
			if p.parsed == nil {
				return violation("must have at most %d digits", maxDigits)
			}
			if !holds(p.parsed, limit) {
				return &Violation{Problem: problem}
			}
			return nil
		})
	}

	add(s.Minimum, "at least", func(n, limit *big.Rat) bool { return compare(n, limit) >= 0 })
	add(s.Maximum, "at most", func(n, limit *big.Rat) bool { return compare(n, limit) <= 0 })
	add(s.ExclusiveMinimum, "greater than", func(n, limit *big.Rat) bool { return compare(n, limit) > 0 })
	add(s.ExclusiveMaximum, "less than", func(n, limit *big.Rat) bool { return compare(n, limit) < 0 })
	add(s.MultipleOf, "a multiple of", func(n, limit *big.Rat) bool { return limit.Sign() != 0 && new(big.Rat).Quo(n, limit).IsInt() })
	return checks
}

// compare allocates nothing for integers. A check's garbage slows the whole node, and no function is charged for it.
func compare(a, b *big.Rat) int {
	if a.IsInt() && b.IsInt() {
		return a.Num().Cmp(b.Num())
	}
	return a.Cmp(b)
}

func (c *compiler) combinations(s *jsonschema.Schema) (checks []check) {
	for _, part := range s.AllOf {
		checks = append(checks, c.compile(part))
	}
	add := func(parts []*jsonschema.Schema, holds func(matches int) bool, quantity string) {
		if len(parts) == 0 {
			return
		}
		var alternatives []check
		var names []string
		for _, part := range parts {
			part = cmp.Or(part, jsonschema.TrueSchema)
			alternatives = append(alternatives, c.compile(part))
			names = append(names, cmp.Or(strings.Join(part.Required, " with "), part.Title, part.Type, "a form in the schema"))
		}
		forms := strings.Join(slices.Compact(names), ", ")
		checks = append(checks, func(p *pass, value any) *Violation {
			matches := 0
			for _, alternative := range alternatives {
				if alternative(p, value) == nil {
					matches++
				}
			}
			if holds(matches) {
				return nil
			}
			return violation("must match %s of: %s", quantity, forms)
		})
	}
	if values := c.constants(s.AnyOf); values != nil { // one lookup, instead of a comparison with each
		checks = append(checks, c.enum(values))
	} else {
		add(s.AnyOf, func(matches int) bool { return matches > 0 }, "at least one")
	}
	add(s.OneOf, func(matches int) bool { return matches == 1 }, "exactly one")
	if s.Not != nil {
		add([]*jsonschema.Schema{s.Not}, func(matches int) bool { return matches == 0 }, "none")
	}
	return checks
}

// formats are those that are enforced. As JSON Schema prescribes, any other format is only a remark.
var formats = map[string]func(string) bool{
	"date-time": isTime(time.RFC3339),
	"date":      isTime(time.DateOnly),
	"time":      isTime("15:04:05Z07:00"),
	"uuid":      regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`).MatchString,
	"hostname":  func(s string) bool { return len(s) <= 253 && hostname.MatchString(s) && !longLabel(s) },
	"email":     func(s string) bool { a, err := mail.ParseAddress(s); return err == nil && a.Address == s },
	"ipv4":      func(s string) bool { a, err := netip.ParseAddr(s); return err == nil && a.Is4() },
	"ipv6":      func(s string) bool { a, err := netip.ParseAddr(s); return err == nil && a.Is6() && a.Zone() == "" },
	"uri": func(s string) bool {
		u, err := url.Parse(s)
		return err == nil && u.IsAbs() && !strings.Contains(s, " ")
	},
}

var hostname = regexp.MustCompile(`^[a-zA-Z0-9]+((-+|\.)[a-zA-Z0-9]+)*$`)

func longLabel(name string) bool {
	return slices.ContainsFunc(strings.Split(name, "."), func(label string) bool { return len(label) > 63 })
}

func isTime(layout string) func(string) bool {
	return func(s string) bool {
		_, err := time.Parse(layout, s)
		return err == nil
	}
}
