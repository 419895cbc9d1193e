// Package agentconfig interprets agent configs.
//
// Start with [Parse], which reads the runner's fields. [Missing] checks those fields against the
// features that a hive supports, and [Equal] and [Patch] treat a config as a plain JSON value.
// Errors name fields but never include values, which may be secret.
package agentconfig

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Spec holds the config fields that the runner uses.
type Spec struct {
	Command []string // program and arguments; nil if the config has no command
	Env     map[string]string
	Dir     string // absolute working directory; "" for the default
	Check   Check
	Service Service
	Stop    Stop

	Files       []File                // sorted by path
	EnvSecrets  map[string]SecretRef  // the variables whose values are secrets; they are not in Env
	EnvServices map[string]ServiceRef // likewise those whose values are addresses

	// Schedule is the value of [ScheduleField]. If it is set, Command runs only when its app asks for that.
	Schedule string

	Unknown  []string // names of the top-level fields that the runner does not use, sorted
	Features []string // optional features that a hive must support to run this config, sorted
}

// Check is an agent's health check. At most one of HTTP, TCP and Command is set.
type Check struct {
	HTTP    string        // URL to probe
	TCP     string        // "host:port" or ":port" to connect to
	Command []string      // program and arguments to run
	Timeout time.Duration // 0 for the default
	// Strict makes a timeout or any non-zero exit code a failure. By default, timeouts and exit
	// codes above 1 are inconclusive.
	Strict bool
}

// IsSet reports whether the config has a check.
func (c Check) IsSet() bool { return c.HTTP != "" || c.TCP != "" || c.Command != nil }

// Service registers an agent as a backend in Muster's service discovery. The zero value registers
// nothing.
type Service struct {
	Name    string
	Address string        // "host:port", or ":port" to use the hive's address
	Drain   time.Duration // delay between deregistering the agent and signalling it
}

const (
	// DefaultDrain is the default of Service.Drain. It is just over the TTL of Muster's DNS
	// answers, so that cached answers expire before the agent stops.
	DefaultDrain = 6 * time.Second

	maxCheckTimeout = time.Minute
	maxDrain        = 10 * time.Minute
)

// Error describes an invalid field of a config.
type Error struct {
	Field   string // dotted path, such as "check.timeout"
	Problem string // completes the sentence that begins with the field, such as "must be an absolute path"
}

func (e *Error) Error() string { return "config." + e.Field + " " + e.Problem }

// runnerFields lists the runner's fields in parsing order. "command" must be first, because Parse
// stops if there is none. "service" is last, so that the other fields are parsed even if it is
// invalid.
var runnerFields = []struct {
	name  string
	parse func(*Spec, jsontext.Value) error
}{
	{"command", (*Spec).parseCommand}, {"env", (*Spec).parseEnv}, {"dir", (*Spec).parseDir},
	{filesField, (*Spec).parseFiles}, {"check", (*Spec).parseCheck}, {stopField, (*Spec).parseStop},
	{"service", (*Spec).parseService},
}

// addedLater reports whether configs may predate a runner field, and so use its name for something
// else. Such a field counts only if it is an object, in a config that has a command.
func addedLater(field string) bool { return field == filesField || field == stopField }

// IsKnownField reports whether [Parse] knows a top-level field of a config, given whether its value
// is an object or null.
func IsKnownField(name string, isObjectOrNull bool) bool {
	for _, f := range runnerFields {
		if f.name == name {
			return isObjectOrNull || !addedLater(name)
		}
	}
	return name == AppField || name == RestartField || name == ScheduleField
}

// Parse extracts the runner's fields from a config. A config without a command starts no process.
// Such a config is an error only if it seems meant to have a command: "command" is null, or the
// config has another runner field or a misspelled one. If the error is an [*Error], the Spec holds
// the fields that were parsed before the invalid one.
func Parse(c wire.Config) (Spec, error) {
	var s Spec
	fields, err := decode(c)
	if err != nil {
		return s, err
	}
	delete(fields, AppField)
	delete(fields, RestartField)
	if json.Unmarshal(fields[ScheduleField], &s.Schedule) == nil && s.Schedule != "" {
		s.require(wire.FeatureRuns)
		delete(fields, ScheduleField)
	}
	for _, f := range runnerFields {
		if addedLater(f.name) && fields[f.name].Kind() != '{' && fields[f.name].Kind() != 'n' {
			continue
		}
		if value, ok := fields[f.name]; ok && value.Kind() != 'n' { // 'n' is JSON null
			if err := f.parse(&s, value); err != nil {
				return s, err
			}
		}
		if s.Command == nil {
			s.Unknown = slices.Sorted(maps.Keys(fields))
			return s, checkMissingCommand(s.Unknown)
		}
		delete(fields, f.name)
	}
	s.Unknown = slices.Sorted(maps.Keys(fields))
	return s, nil
}

// scalar is a JSON string, or a JSON number or boolean that is treated as its literal text.
type scalar struct {
	text     string
	unquoted bool // the value was a number or boolean
}

func (s *scalar) UnmarshalJSON(b []byte) error {
	kind := jsontext.Value(b).Kind()
	if kind == '0' || kind == 't' || kind == 'f' { // number, true or false
		*s = scalar{string(b), true}
		return nil
	}
	if json.Unmarshal(b, &s.text) != nil || strings.Contains(s.text, "\x00") {
		return errors.New("must be a string without NUL characters")
	}
	return nil
}

// scalarText returns the text of v. If v was unquoted, it adds the feature for unquoted values to
// s.Features.
func (s *Spec) scalarText(v scalar) string {
	if v.unquoted {
		s.require(wire.FeatureScalars)
	}
	return v.text
}

// parseArgv parses a program and its arguments. field is the path to use in errors.
func (s *Spec) parseArgv(field string, value jsontext.Value) ([]string, error) {
	var args []scalar
	if json.Unmarshal(value, &args) != nil {
		return nil, &Error{field, "must be an array of strings without NUL"}
	}
	if len(args) == 0 || args[0].text == "" {
		return nil, &Error{field, "must begin with a program"}
	}
	argv := make([]string, len(args))
	for i, arg := range args {
		argv[i] = s.scalarText(arg)
	}
	return argv, nil
}

func (s *Spec) parseCommand(value jsontext.Value) (err error) {
	s.Command, err = s.parseArgv("command", value)
	return err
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
		TCP     string          `json:"tcp"`
		Command *jsontext.Value `json:"command"`
		Timeout *scalar         `json:"timeout"`
		Strict  *bool           `json:"strict"`
	}
	err = json.Unmarshal(value, &c, json.RejectUnknownMembers(true))
	if kinds := countSet(c.HTTP != "", c.TCP != "", c.Command != nil); err != nil || kinds > 1 || kinds == 0 && (c.Timeout != nil || c.Strict != nil) {
		return &Error{"check", `must be {"http":"http://…"}, {"tcp":":5432"} or {"command":["…"]}, with optional "timeout":"2s" and "strict":true`}
	}
	if s.Check.TCP = c.TCP; c.TCP != "" {
		s.require(wire.FeatureCheckTCP)
		_, port, _ := net.SplitHostPort(c.TCP) // on an error, the port is ""
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return &Error{"check.tcp", `must be a port, as in ":5432", or a host and a port`}
		}
	}
	if s.Check.HTTP = c.HTTP; c.HTTP != "" {
		if u, err := url.Parse(c.HTTP); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return &Error{"check.http", "must be an http:// or https:// URL"}
		}
	}
	if c.Command != nil {
		if s.Check.Command, err = s.parseArgv("check.command", *c.Command); err != nil {
			return err
		}
	}
	if c.Strict != nil {
		s.require(wire.FeatureCheckStrict)
		s.Check.Strict = *c.Strict
	}
	if c.Timeout != nil {
		s.require(wire.FeatureCheckTimeout)
		s.Check.Timeout, err = parseDuration("check.timeout", c.Timeout.text, time.Millisecond, maxCheckTimeout)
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
		if service.Drain, err = parseDuration("service.drain", c.Drain.text, 0, maxDrain); err != nil {
			return err
		}
	}
	s.Service = service
	return nil
}

func countSet(flags ...bool) int {
	return len(slices.DeleteFunc(flags, func(isSet bool) bool { return !isSet }))
}

// parseDuration parses a duration in the inclusive range from lower to upper.
func parseDuration(field, text string, lower, upper time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < lower || d > upper {
		return 0, &Error{field, fmt.Sprintf(`must be a duration such as "2s", from %s to %s`, lower, upper)}
	}
	return d, nil
}
