package agentconfig

import (
	"fmt"
	"slices"
	"strings"
)

// This file detects probable misspellings of a config's top-level fields. The valid names are in
// runnerFields.

// synonyms maps field names that other tools use to the equivalent runner field.
var synonyms = map[string]string{
	"cmd": "command", "args": "command", "argv": "command", "exec": "command", "entrypoint": "command",
	"environment": "env", "cwd": "dir", "workdir": "dir", "healthcheck": "check", "health_check": "check",
	"stop_signal": stopField, "stop_timeout": stopField, "stop_grace_period": stopField, "kill_timeout": stopField,
}

// suggestField returns the runner field that name matches or was probably meant to be, or "" if
// there is none.
func suggestField(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	for _, f := range runnerFields {
		if withinOneEdit(name, f.name) {
			return f.name
		}
	}
	return synonyms[name]
}

// withinOneEdit reports whether a and b differ by at most one inserted, deleted or replaced byte,
// or by one swap of adjacent bytes.
func withinOneEdit(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 1 && len(b) <= 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}

// checkMissingCommand takes the field names of a config that has no command, and returns an error
// if they suggest that the config was meant to have one.
func checkMissingCommand(fields []string) (err error) {
	for _, name := range fields {
		switch field := suggestField(name); {
		case name == "command":
			return &Error{name, "must be an array of strings, not null"}
		case field == "command":
			return &Error{name, `is not a known field; did you mean "command"?`}
		case field != "" && !addedLater(field) && err == nil:
			err = &Error{name, `is set, but "command" is missing`}
		}
	}
	return err
}

// Warning returns a message about the unknown fields of a config that has a command. It returns ""
// if there is no command or no unknown field. The message names one field, preferably a probable
// misspelling, and gives the number of other unknown fields.
func (s Spec) Warning() string {
	if s.Command == nil || len(s.Unknown) == 0 {
		return ""
	}
	more := ""
	if len(s.Unknown) > 1 {
		more = fmt.Sprintf(" and %d more", len(s.Unknown)-1)
	}
	name := s.Suspect()
	if addedLater(name) {
		return fmt.Sprintf("config field %q is ignored, because it is not an object%s", name, more)
	} else if field := suggestField(name); field != "" {
		return fmt.Sprintf("unknown config field %.64q (did you mean %q?)%s", name, field, more)
	}
	return fmt.Sprintf("unknown config field %.64q%s", name, more)
}

// Suspect returns the unknown field that [Spec.Warning] names. There must be one.
func (s Spec) Suspect() string {
	return s.Unknown[max(slices.IndexFunc(s.Unknown, func(name string) bool { return suggestField(name) != "" }), 0)]
}
