package agentconfig

import (
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// ServiceRef refers to the address of one backend of a service.
type ServiceRef struct {
	Name string `json:"service"`
	Part string `json:"part"` // "host", "port", or "" for both
}

// Of returns the part of an address that the reference names.
func (r ServiceRef) Of(address string) string {
	host, port, _ := net.SplitHostPort(address) // a hive keeps only valid addresses
	return map[string]string{"": address, "host": host, "port": port}[r.Part]
}

// Services returns the sorted names of the services whose addresses the config needs.
func (s Spec) Services() (names []string) {
	for _, r := range s.EnvServices {
		names = append(names, r.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *Spec) parseEnv(value jsontext.Value) error {
	invalid := &Error{"env", `must be an object whose values are strings without NUL, {"secret":"NAME"} or {"service":"NAME"}`}
	var env object
	if json.Unmarshal(value, &env) != nil {
		return invalid
	}
	s.Env = make(map[string]string, len(env))
	for _, name := range slices.Sorted(maps.Keys(env)) {
		var text scalar
		var secret SecretRef
		switch {
		case name == "" || strings.ContainsAny(name, "=\x00"):
			return &Error{"env", `has a variable name that is empty or contains "=" or NUL`}
		case env[name].Kind() != '{' && json.Unmarshal(env[name], &text) == nil:
			s.Env[name] = s.scalarText(text)
		case Field(wire.Config(env[name]), "service") != nil:
			if err := s.parseServiceRef(name, env[name]); err != nil {
				return err
			}
		case json.Unmarshal(env[name], &secret, json.RejectUnknownMembers(true)) != nil || secret.Name == "":
			return invalid
		default:
			if err := s.requireSecret("env."+name, secret); err != nil {
				return err
			}
			if s.EnvSecrets == nil {
				s.EnvSecrets = map[string]SecretRef{}
			}
			s.EnvSecrets[name] = secret
		}
	}
	return nil
}

func (s *Spec) parseServiceRef(variable string, value jsontext.Value) error {
	var ref ServiceRef
	if json.Unmarshal(value, &ref, json.RejectUnknownMembers(true)) != nil || !slices.Contains([]string{"", "host", "port"}, ref.Part) {
		return &Error{"env." + variable, `must be {"service":"NAME"}, with optional "part":"host" or "part":"port"`}
	} else if !wire.ValidName(ref.Name) {
		return &Error{"env." + variable + ".service", "must match " + wire.NamePattern}
	}
	if s.require(wire.FeatureServiceEnv); s.EnvServices == nil {
		s.EnvServices = map[string]ServiceRef{}
	}
	s.EnvServices[variable] = ref
	return nil
}
