package agentconfig

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
)

// This file renders the entries of "files" that have a template. A template names only variables, so
// that "env" stays the one place for references to secrets and services.

// HiveVariables are the variables that a template may name although they are not in "env".
var HiveVariables = []string{"MUSTER_ADDRESS", "MUSTER_AGENT", "MUSTER_HIVE"}

var placeholder = regexp.MustCompile(`^\{\{ *(?:([A-Za-z_][A-Za-z0-9_]*) *(?:\| *(json|url) *)?|"\{\{" *)\}\}`)

// Render replaces each placeholder of a template by the value of its variable. It never expands a value.
func Render(template string, variable func(name string) (value string, ok bool)) (string, error) {
	var out strings.Builder
	for rest := template; ; {
		at := strings.Index(rest, "{{")
		if at < 0 {
			return out.String() + rest, nil
		}
		for strings.HasPrefix(rest[at+1:], "{{") { // as in {{{NAME}}}, whose outer braces are text
			at++
		}
		line := 1 + strings.Count(template[:len(template)-len(rest)+at], "\n")
		m := placeholder.FindStringSubmatch(rest[at:])
		if m == nil {
			return "", fmt.Errorf(`has an invalid placeholder in its line %d; write {{NAME}} for a variable of env, {{NAME|json}}, {{NAME|url}}, or {{"{{"}} for two braces`, line)
		}
		value, ok := "{{", true
		if m[1] != "" {
			value, ok = variable(m[1])
		}
		switch {
		case !ok:
			return "", fmt.Errorf("names %s in its line %d, but env has no such variable", m[1], line)
		case m[2] == "url":
			value = escapeURL(value)
		case m[2] == "json":
			quoted, err := jsontext.AppendQuote(nil, value)
			if err != nil {
				return "", errors.New("cannot quote " + m[1] + " as JSON, because it is not UTF-8")
			}
			value = string(quoted)
		}
		out.WriteString(rest[:at] + value)
		rest = rest[at+len(m[0]):]
	}
}

func escapeURL(value string) string { return strings.ReplaceAll(url.QueryEscape(value), "+", "%20") }

// Encodings returns the other forms in which a template can contain a value.
func Encodings(value string) []string {
	quoted, _ := jsontext.AppendQuote(nil, value) // it replaces invalid UTF-8
	return slices.DeleteFunc([]string{escapeURL(value), string(quoted[1 : len(quoted)-1])}, func(s string) bool { return s == value })
}

// checkTemplate needs the parsed "env".
func (s *Spec) checkTemplate(field, template string) error {
	_, err := Render(template, func(name string) (string, bool) {
		_, isPlain := s.Env[name]
		return "", isPlain || s.EnvSecrets[name].Name != "" || s.EnvServices[name].Name != "" || slices.Contains(HiveVariables, name)
	})
	if err != nil {
		return &Error{field, err.Error()}
	}
	return nil
}
