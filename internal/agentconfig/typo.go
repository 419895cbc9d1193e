package agentconfig

import (
	"fmt"
	"strings"
)

// synonyms maps the names that other tools use to the runner's fields.
var synonyms = map[string]string{
	"cmd": "command", "args": "command", "argv": "command", "exec": "command", "entrypoint": "command",
	"environment": "env", "cwd": "dir", "workdir": "dir", "healthcheck": "check", "health_check": "check",
}

// intended returns the runner field that name probably means, or "".
func intended(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	for _, f := range runnerFields {
		if withinOneEdit(name, f.name) {
			return f.name
		}
	}
	return synonyms[name]
}

// withinOneEdit reports whether a and b differ by at most one inserted or replaced byte, or by one
// swap of neighbours.
func withinOneEdit(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 1 && len(b) <= 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}

// missingCommand returns an error if the fields of a config without a command suggest that it was
// meant to have one.
func missingCommand(fields []string) (err error) {
	for _, name := range fields {
		switch field := intended(name); {
		case name == "command":
			return &Error{name, "must be an array of strings, not null"}
		case field == "command":
			return &Error{name, `is not a known field; did you mean "command"?`}
		case field != "" && err == nil:
			err = &Error{name, `is set, but "command" is missing`}
		}
	}
	return err
}

// Warning describes the unknown fields beside a command, or returns "" if there are none. A
// probable misspelling is named in preference to other fields.
func (s Spec) Warning() string {
	if s.Command == nil || len(s.Unknown) == 0 {
		return ""
	}
	more := ""
	if len(s.Unknown) > 1 {
		more = fmt.Sprintf(" and %d more", len(s.Unknown)-1)
	}
	for _, name := range s.Unknown {
		if field := intended(name); field != "" {
			return fmt.Sprintf("unknown config field %.64q (did you mean %q?)%s", name, field, more)
		}
	}
	return fmt.Sprintf("unknown config field %.64q%s", s.Unknown[0], more)
}
