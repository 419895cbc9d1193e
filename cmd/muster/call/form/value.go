package form

import (
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/internal/document"
	"muster/runtime/payload"
)

// This file converts the text of command-line flags into the JSON fields of a request body. The Go
// type of a field selects the syntax that its flag accepts (see syntaxOf).

// Files is a function that reads the file named by a flag value of the form @FILE.
type Files func(name string) ([]byte, error)

// Value converts the values of a flag, one for each time it was given, to JSON for type t. Repeated
// lists are concatenated, and repeated NAME=VALUE pairs are merged. Besides plain strings, numbers
// and booleans, it accepts:
//
//	a,b                    a list; or @FILE, with items separated by spaces, lines or commas, and # comments
//	zone=b,web.state=up    fields of an object; dots select nested fields
//	a\.b.state=up          a map key with a dot; "a.b=1" needs no backslash if the map's values have no fields
//	913-0000019:2FAKE001   a struct's required fields in order, here PART:SERIAL
//	{…}  […]  @FILE        an object or a list as JSON; a file may also be YAML
func Value(t reflect.Type, values []string, read Files) (jsontext.Value, error) {
	var v any
	for _, value := range values {
		var err error
		if v, err = read.add(v, Bare(t), value); err != nil {
			return nil, err
		}
	}
	return json.Marshal(v, json.Deterministic(true), jsontext.PreserveRawStrings(true))
}

var (
	// Callers put the name of the flag or field before these messages.
	errDuplicate = errors.New("is given twice")
	errEmpty     = errors.New("is empty; check for an unset shell variable")

	jsonList     = regexp.MustCompile(`^\s*\[\s*(["{\]]|[\d\s,]+\]\s*$)`) // the start of a JSON array, but not of [::1]:53
	flowList     = regexp.MustCompile(`^\s*\[[^:]*\]\s*$`)                // a YAML flow sequence such as [1, 100%]
	bareFraction = regexp.MustCompile(`^(-?)\.(\d)`)                      // .5
	comment      = regexp.MustCompile(`#.*`)
)

// add parses arg as type t, merges it into acc, and returns the result. acc is the value
// accumulated so far: nil at first, a []any or map[string]any that can be extended, or a complete
// value that cannot.
func (read Files) add(acc any, t reflect.Type, arg string) (any, error) {
	switch s := syntaxOf(t); {
	case strings.TrimSpace(arg) == "":
		return nil, errEmpty
	case s == listSyntax:
		items, _ := acc.([]any)
		return read.addItems(items, Within(t, ""), arg)
	case (s == mapSyntax || s == structSyntax) && arg[0] != '@' && strings.TrimSpace(arg)[0] != '{':
		return read.addFields(acc, t, arg)
	case acc != nil:
		return nil, errDuplicate
	case s == stringSyntax:
		return arg, nil
	case s == numberSyntax || s == boolSyntax:
		return parseScalar(t, arg)
	case s == anySyntax:
		return read.parseAny(arg)
	}
	return read.parseObject(t, arg)
}

// parseScalar returns a number or a boolean with the digits that were typed.
func parseScalar(t reflect.Type, arg string) (any, error) {
	text := jsontext.Value(bareFraction.ReplaceAllString(arg, "${1}0.$2"))
	switch {
	case text.Kind() != 'n' && json.Unmarshal(text, reflect.New(t).Interface()) == nil: // Unmarshal would accept null
		return text, nil
	case t.Kind() == reflect.Bool:
		return nil, fmt.Errorf("must be true or false, not %q", arg)
	case t == reflect.TypeFor[big.Int]():
		return nil, fmt.Errorf("must be an integer, not %q", arg)
	}
	return nil, fmt.Errorf("must be a number within the field's range, not %q", arg)
}

// parseAny returns the value of a field that may have any type. Text that is not JSON is a string,
// unless it begins like an object, an array or a quoted string.
func (read Files) parseAny(arg string) (any, error) {
	value, what := jsontext.Value(arg), "is"
	if file, isFile := strings.CutPrefix(arg, "@"); isFile {
		content, err := read.load(file, nil)
		if err != nil {
			return nil, err
		}
		value, what = content, file+" is"
	} else if !value.IsValid() && !strings.ContainsAny(strings.TrimSpace(arg)[:1], `{["`) {
		return arg, nil
	}
	if !value.IsValid() {
		return nil, fmt.Errorf("%s not valid JSON; write text as a JSON string, in double quotes", what)
	}
	return value, nil
}

// load reads a file and returns its contents as UTF-8. A YAML file is converted to JSON for type t.
func (read Files) load(file string, t reflect.Type) ([]byte, error) {
	content, err := read(file)
	if err != nil {
		return nil, err
	}
	d := &document.Document{}
	if document.IsYAML(file) {
		d, err = document.Single(content, t) // rejects a file with several YAML documents
	} else {
		d.JSON, err = payload.UTF8(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return d.JSON, nil
}

// parseObject returns the JSON object that arg contains, or that is in the file if arg is @FILE.
func (read Files) parseObject(t reflect.Type, arg string) (any, error) {
	file, isFile := strings.CutPrefix(arg, "@")
	if !isFile {
		if strings.TrimSpace(arg)[0] != '{' {
			return nil, errors.New("must be a JSON object, or @FILE for a file that contains one")
		}
		body, err := payload.FromText([]byte(arg)) // checks that the text is a JSON object
		return jsontext.Value(body), err
	}
	body, err := read.load(file, t)
	if err != nil {
		return nil, err
	}
	if body, err = payload.FromText(body); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if body == nil {
		return nil, fmt.Errorf("%s is empty", file)
	}
	return jsontext.Value(body), nil
}

// addItems appends the items in arg to acc. t is the element type. arg is a comma-separated list, a
// JSON array, a YAML flow sequence, or @FILE.
func (read Files) addItems(acc []any, t reflect.Type, arg string) (any, error) {
	parts := splitAtCommas(arg)
	if file, ok := strings.CutPrefix(arg, "@"); ok {
		content, err := read.load(file, reflect.SliceOf(t))
		if err != nil {
			return nil, err
		}
		arg = string(content)
		if parts = strings.Fields(strings.ReplaceAll(comment.ReplaceAllString(arg, ""), ",", " ")); len(parts) == 0 {
			return nil, fmt.Errorf("%s is empty", file)
		}
	}
	if syntaxOf(t) == stringSyntax && flowList.MatchString(arg) && !jsontext.Value(arg).IsValid() {
		d, err := document.Single([]byte(arg), reflect.SliceOf(t))
		if err != nil {
			return nil, fmt.Errorf("is not a valid list: %w", err)
		}
		arg = string(d.JSON)
	}
	if flowList.MatchString(arg) || jsonList.MatchString(arg) {
		var items []jsontext.Value
		if err := json.Unmarshal([]byte(arg), &items); err != nil {
			return nil, fmt.Errorf("is not a valid JSON array: %w", err)
		}
		for _, item := range items {
			if item.Kind() == '0' && syntaxOf(t) == stringSyntax { // a number in a list of strings
				item = jsontext.Value(`"` + string(item) + `"`)
			}
			acc = append(acc, item)
		}
		return acc, nil
	}
	for _, part := range parts {
		item, err := read.add(nil, t, part)
		if err != nil {
			return nil, fmt.Errorf("item %d %w", len(acc)+1, err)
		}
		acc = append(acc, item)
	}
	return acc, nil
}

// addFields merges the comma-separated parts of arg into acc, an object of type t. Each part is
// PATH=VALUE, or the shorthand of a struct: the values of its required fields, separated by colons.
func (read Files) addFields(acc any, t reflect.Type, arg string) (_ any, err error) {
	for _, part := range splitAtCommas(arg) {
		path, value, hasName := strings.Cut(part, "=")
		paths, values := []string{path}, []string{value}
		if !hasName {
			paths = fieldNames(shorthandFields(t))
			values = strings.SplitN(part, ":", len(paths))
		}
		if path == "" || len(paths) == 0 || len(values) < len(paths) {
			return nil, fmt.Errorf("must be %s", Member{Type: t}.Placeholder()) // the flag's syntax, as shown in help
		}
		for i, path := range paths {
			acc, err = read.setField(acc, t, path, values[i])
			if e, ok := errors.AsType[unknownFieldError](err); ok && t.Kind() == reflect.Map && strings.Count(path, ".") > 1 {
				return nil, fmt.Errorf(`unknown field %s; %s; write \. for a dot within a key`, payload.Printable(path), e.Error())
			} else if ok {
				return nil, fmt.Errorf("unknown field %s; %s", payload.Printable(path), e.Error())
			} else if err != nil {
				return nil, fmt.Errorf("%s %w", payload.Printable(path), err)
			}
		}
	}
	return acc, nil
}

// unknownFieldError holds the valid field names of a struct that lacks the requested field.
type unknownFieldError []string

func (e unknownFieldError) Error() string { return "valid fields: " + strings.Join(e, ", ") }

// setField parses arg and merges it into the field of acc at a dotted path. t is the type of acc.
func (read Files) setField(acc any, t reflect.Type, path, arg string) (_ any, err error) {
	if acc == nil {
		acc = map[string]any{}
	}
	object, isMap := acc.(map[string]any)
	name, rest, isNested := cutPath(t, path)
	switch fieldType := Within(t, name); { // nil if t has no such field
	case !isMap:
		err = errDuplicate
	case fieldType == nil:
		err = unknownFieldError(fieldNames(Members(t)))
	case !isNested:
		object[name], err = read.add(object[name], document.FieldType(name, fieldType), arg)
	case hasFields(fieldType):
		object[name], err = read.setField(object[name], fieldType, rest, arg)
	default:
		err = fmt.Errorf("is not a valid path: %q has no nested fields, so set it as a whole", name)
	}
	return object, err
}

func hasFields(t reflect.Type) bool { return syntaxOf(t) == mapSyntax || syntaxOf(t) == structSyntax }

// cutPath returns the first name of a dotted path into type t. A dot is part of that name if it
// follows a backslash, or if it cannot select a nested field.
func cutPath(t reflect.Type, path string) (name, rest string, isNested bool) {
	unescape := func(name string) string { return strings.ReplaceAll(name, `\.`, ".") }
	if whole := Within(t, path); whole != nil && (t.Kind() == reflect.Struct || !hasFields(whole)) {
		return unescape(path), "", false
	}
	for i := range len(path) {
		if path[i] == '.' && !strings.HasSuffix(path[:i], `\`) {
			return unescape(path[:i]), path[i+1:], true
		}
	}
	return unescape(path), "", false
}

// splitAtCommas splits arg at the commas that are outside of quotes, braces and brackets.
func splitAtCommas(arg string) (parts []string) {
	depth, begin, quoted := 0, 0, false
	for i := 0; i < len(arg); i++ {
		switch c := arg[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		case c == ',' && depth == 0:
			parts, begin = append(parts, strings.TrimSpace(arg[begin:i])), i+1
		}
	}
	return append(parts, strings.TrimSpace(arg[begin:]))
}
