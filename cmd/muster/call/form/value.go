package form

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/internal/document"
	"muster/runtime/payload"
)

// Files reads the file that follows an @.
type Files func(name string) ([]byte, error)

// Value is the JSON for a type that the values of a flag say together.
//
//	a,b                      a list; @FILE has an item a line, and # begins a comment there
//	zone=b,web.state=up      members of an object, at any depth
//	913-0000019:2FAKE001     the required members of an object, in their order
//	{…}  […]  @FILE          an object or a list as JSON, which stays as it is written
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
	errTwice = errors.New("is given twice")
	errEmpty = errors.New("is empty; is a variable not set?")

	jsonList = regexp.MustCompile(`^\s*\[\s*(["{\]]|[\d\s,]+\]\s*$)`) // and not an IPv6 address
	flowList = regexp.MustCompile(`^\s*\[[^:]*\]\s*$`)                // as in [1, 100%]
	comment  = regexp.MustCompile(`#.*`)
)

// add adds what was typed to what is there of a value: nil, a []any, a map[string]any, or something that is complete.
func (read Files) add(have any, t reflect.Type, typed string) (any, error) {
	switch s := shapeOf(t); {
	case strings.TrimSpace(typed) == "":
		return nil, errEmpty
	case s == list:
		items, _ := have.([]any)
		return read.items(items, Within(t, ""), typed)
	case (s == pairs || s == record) && typed[0] != '@' && strings.TrimSpace(typed)[0] != '{':
		return read.members(have, t, typed)
	case have != nil:
		return nil, errTwice
	case s == text:
		return typed, nil
	case s == number || s == truth:
		if jsontext.Value(typed).Kind() == 'n' || json.Unmarshal([]byte(typed), reflect.New(t).Interface()) != nil {
			return nil, fmt.Errorf("must be %s, not %q", map[shape]string{number: "a number in its range", truth: "true or false"}[s], typed)
		}
		return jsontext.Value(typed), nil
	}
	return read.object(t, typed)
}

// load reads a file. YAML is converted to the JSON for a type.
func (read Files) load(file string, t reflect.Type) ([]byte, error) {
	content, err := read(file)
	if err != nil {
		return nil, err
	}
	d := &document.Document{}
	if document.IsYAML(file) {
		d, err = document.Single(content, t)
	} else {
		d.JSON, err = payload.UTF8(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return d.JSON, nil
}

// object reads JSON, from the flag or its file.
func (read Files) object(t reflect.Type, typed string) (any, error) {
	file, named := strings.CutPrefix(typed, "@")
	if !named {
		if strings.TrimSpace(typed)[0] != '{' {
			return nil, errors.New("must be a JSON object, or @ and the name of a file with one")
		}
		body, err := payload.FromText([]byte(typed))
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

func (read Files) items(have []any, t reflect.Type, typed string) (any, error) {
	parts := split(typed)
	if file, ok := strings.CutPrefix(typed, "@"); ok {
		content, err := read.load(file, reflect.SliceOf(t))
		if err != nil {
			return nil, err
		}
		typed = string(content)
		if parts = strings.Fields(strings.ReplaceAll(comment.ReplaceAllString(typed, ""), ",", " ")); len(parts) == 0 {
			return nil, fmt.Errorf("%s is empty", file)
		}
	}
	if shapeOf(t) == text && flowList.MatchString(typed) && !jsontext.Value(typed).IsValid() {
		d, err := document.Single([]byte(typed), reflect.SliceOf(t))
		if err != nil {
			return nil, fmt.Errorf("is not a list: %w", err)
		}
		typed = string(d.JSON)
	}
	if flowList.MatchString(typed) || jsonList.MatchString(typed) {
		var items []jsontext.Value
		if err := json.Unmarshal([]byte(typed), &items); err != nil {
			return nil, fmt.Errorf("is no JSON array: %w", err)
		}
		for _, item := range items {
			if item.Kind() == '0' && shapeOf(t) == text {
				item = jsontext.Value(`"` + string(item) + `"`)
			}
			have = append(have, item)
		}
		return have, nil
	}
	for _, part := range parts {
		item, err := read.add(nil, t, part)
		if err != nil {
			return nil, fmt.Errorf("item %d %w", len(have)+1, err)
		}
		have = append(have, item)
	}
	return have, nil
}

func (read Files) members(have any, t reflect.Type, typed string) (_ any, err error) {
	for _, part := range split(typed) {
		path, value, paired := strings.Cut(part, "=")
		paths, values := []string{path}, []string{value}
		if !paired {
			paths = names(short(t))
			values = strings.SplitN(part, ":", len(paths))
		}
		if path == "" || len(paths) == 0 || len(values) < len(paths) {
			return nil, fmt.Errorf("must be %s", Member{Type: t}.Placeholder())
		}
		for i, path := range paths {
			if have, err = read.set(have, t, path, values[i]); err != nil {
				return nil, fmt.Errorf("%s %w", payload.Printable(path), err)
			}
		}
	}
	return have, nil
}

// set adds what was typed to a member, whose path has dots.
func (read Files) set(have any, t reflect.Type, path, typed string) (_ any, err error) {
	if have == nil {
		have = map[string]any{}
	}
	object, open := have.(map[string]any)
	name, rest, deeper := strings.Cut(path, ".")
	switch inner := Within(t, name); {
	case !open:
		err = errTwice
	case inner == nil:
		err = fmt.Errorf("is no member; known are: %s", strings.Join(names(Members(t)), ", "))
	case !deeper:
		object[name], err = read.add(object[name], document.FieldType(name, inner), typed)
	case shapeOf(inner) == pairs || shapeOf(inner) == record:
		object[name], err = read.set(object[name], inner, rest, typed)
	default:
		err = fmt.Errorf("has a dot too many: give %q as a whole", name)
	}
	return object, err
}

// split cuts at the commas that are not within JSON.
func split(typed string) (parts []string) {
	depth, begin, quoted := 0, 0, false
	for i := 0; i < len(typed); i++ {
		switch c := typed[i]; {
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
			parts, begin = append(parts, strings.TrimSpace(typed[begin:i])), i+1
		}
	}
	return append(parts, strings.TrimSpace(typed[begin:]))
}
