// Package agentconfig interprets agent configs. [Parse] reads the fields that `muster hive --run`
// uses, [Missing] checks them against what a hive supports, and [Equal] and [Patch] treat a config
// as a JSON value. Errors name fields but never values, which may be secret.
package agentconfig

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Spec holds the runner's fields of a config.
type Spec struct {
	Command []string // nil if the config runs nothing
	Env     map[string]string
	Dir     string
	Check   Check
	Service Service

	Unknown  []string // other top-level fields, sorted
	Features []string // what a hive must support to run this config, sorted
}

// Check is an agent's health check. At most one of HTTP and Command is set.
type Check struct {
	HTTP    string
	Command []string
	Timeout time.Duration // 0 for the default
	Strict  bool          // a timeout or any non-zero exit code is a failure
}

// Service is an agent's registration as a backend. The zero value registers nothing.
type Service struct {
	Name    string
	Address string        // "host:port", or ":port" for the hive's address
	Drain   time.Duration // between deregistration and SIGTERM
}

const (
	// DefaultDrain is just over the TTL of Muster's DNS answers.
	DefaultDrain = 6 * time.Second

	maxCheckTimeout = time.Minute
	maxDrain        = 10 * time.Minute
)

// Error is an invalid field of a config.
type Error struct {
	Field   string // dotted path, such as "check.timeout"
	Problem string
}

func (e *Error) Error() string { return "config." + e.Field + " " + e.Problem }

// runnerFields are parsed in this order. The service is last, so that a Spec with an invalid
// service is complete otherwise.
var runnerFields = []struct {
	name  string
	parse func(*Spec, jsontext.Value) error
}{
	{"command", (*Spec).parseCommand}, {"env", (*Spec).parseEnv}, {"dir", (*Spec).parseDir},
	{"check", (*Spec).parseCheck}, {"service", (*Spec).parseService},
}

// Parse reads a config. A config without a command is valid and runs nothing, unless it has other
// runner fields or a misspelling of one. With an [*Error], the Spec holds the fields read so far.
func Parse(c wire.Config) (Spec, error) {
	var s Spec
	fields, err := decode(c)
	if err != nil {
		return s, err
	}
	for _, f := range runnerFields {
		if value, ok := fields[f.name]; ok && value.Kind() != 'n' {
			if err := f.parse(&s, value); err != nil {
				return s, err
			}
		}
		if s.Command == nil {
			s.Unknown = slices.Sorted(maps.Keys(fields))
			return s, missingCommand(s.Unknown)
		}
		delete(fields, f.name)
	}
	s.Unknown = slices.Sorted(maps.Keys(fields))
	return s, nil
}

// scalar is a string, or a number or boolean taken as the text that was typed.
type scalar struct {
	text     string
	unquoted bool
}

func (s *scalar) UnmarshalJSON(b []byte) error {
	kind := jsontext.Value(b).Kind()
	if kind == '0' || kind == 't' || kind == 'f' {
		*s = scalar{string(b), true}
		return nil
	}
	if json.Unmarshal(b, &s.text) != nil || strings.Contains(s.text, "\x00") {
		return errors.New("not a string without NUL")
	}
	return nil
}

func (s *Spec) text(v scalar) string {
	if v.unquoted {
		s.require(wire.FeatureScalars)
	}
	return v.text
}

func (s *Spec) argv(field string, value jsontext.Value) ([]string, error) {
	var args []scalar
	if json.Unmarshal(value, &args) != nil {
		return nil, &Error{field, "must be an array of strings without NUL"}
	}
	if len(args) == 0 || args[0].text == "" {
		return nil, &Error{field, "must begin with a program"}
	}
	argv := make([]string, len(args))
	for i, arg := range args {
		argv[i] = s.text(arg)
	}
	return argv, nil
}

func (s *Spec) parseCommand(value jsontext.Value) (err error) {
	s.Command, err = s.argv("command", value)
	return err
}

func (s *Spec) parseEnv(value jsontext.Value) error {
	var env map[string]scalar
	if json.Unmarshal(value, &env) != nil {
		return &Error{"env", "must be an object of strings without NUL"}
	}
	s.Env = make(map[string]string, len(env))
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") {
			return &Error{"env", `has a variable name that is empty or contains "=" or NUL`}
		}
		s.Env[name] = s.text(env[name])
	}
	return nil
}

func (s *Spec) parseDir(value jsontext.Value) error {
	if json.Unmarshal(value, &s.Dir) != nil || s.Dir != "" && !path.IsAbs(s.Dir) {
		return &Error{"dir", "must be an absolute path"}
	}
	return nil
}

func (s *Spec) parseCheck(value jsontext.Value) (err error) {
	var c struct {
		HTTP    string          `json:"http"`
		Command *jsontext.Value `json:"command"`
		Timeout *scalar         `json:"timeout"`
		Strict  *bool           `json:"strict"`
	}
	if json.Unmarshal(value, &c, json.RejectUnknownMembers(true)) != nil || c.HTTP != "" && c.Command != nil ||
		c.HTTP == "" && c.Command == nil && (c.Timeout != nil || c.Strict != nil) {
		return &Error{"check", `must be {"http":"http://…"} or {"command":["…"]}, with optional "timeout":"2s" and "strict":true`}
	}
	if s.Check.HTTP = c.HTTP; c.HTTP != "" {
		if u, err := url.Parse(c.HTTP); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return &Error{"check.http", "must be an http:// or https:// URL"}
		}
	}
	if c.Command != nil {
		if s.Check.Command, err = s.argv("check.command", *c.Command); err != nil {
			return err
		}
	}
	if c.Strict != nil {
		s.require(wire.FeatureCheckStrict)
		s.Check.Strict = *c.Strict
	}
	if c.Timeout != nil {
		s.require(wire.FeatureCheckTimeout)
		s.Check.Timeout, err = duration("check.timeout", c.Timeout.text, time.Millisecond, maxCheckTimeout)
	}
	return err
}

func (s *Spec) parseService(value jsontext.Value) (err error) {
	var c struct {
		Name    string  `json:"name"`
		Address string  `json:"address"`
		Drain   *scalar `json:"drain"`
	}
	if json.Unmarshal(value, &c, json.RejectUnknownMembers(true)) != nil || c.Address == "" {
		return &Error{"service", `must be {"name":"web","address":":8080"}, with optional "drain":"10s"`}
	}
	if !wire.ValidName(c.Name) {
		return &Error{"service.name", "must match " + wire.NamePattern}
	}
	service := Service{c.Name, c.Address, DefaultDrain}
	if strings.HasPrefix(c.Address, ":") {
		s.require(wire.FeatureHiveAddress)
	}
	if c.Drain != nil {
		s.require(wire.FeatureServiceDrain)
		if service.Drain, err = duration("service.drain", c.Drain.text, 0, maxDrain); err != nil {
			return err
		}
	}
	s.Service = service
	return nil
}

func duration(field, text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		return 0, &Error{field, fmt.Sprintf(`must be a duration such as "2s", from %s to %s`, least, most)}
	}
	return d, nil
}
