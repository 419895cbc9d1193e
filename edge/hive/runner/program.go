package runner

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// program is what a config says to the runner. Members that it does not know are somebody else's.
type program struct {
	command []string
	env     map[string]string
	dir     string
	check   check
	hash    string // of all but check and service: another one needs another process
	standIn bool
}

// check is how an agent is asked whether it is well: in one of two ways, or not at all.
type check struct {
	HTTP    string   `json:"http"`
	Command []string `json:"command"`
}

const checkForm = `{"http":"http://…"} or {"command":["…"]}`

// parse reads a config, "" for none. Its errors show no values.
func parse(config string) (p program, err error) {
	var members map[string]jsontext.Value
	if json.Unmarshal([]byte(cmp.Or(config, "{}")), &members) != nil {
		return p, errors.New("config cannot be read")
	}
	for _, m := range []struct {
		name, form string
		into       any
	}{
		{"command", "an array of strings", &p.command}, {"env", "an object of strings", &p.env},
		{"dir", "a string", &p.dir}, {"check", checkForm, &p.check},
	} {
		if value, ok := members[m.name]; ok && json.Unmarshal(value, m.into, json.RejectUnknownMembers(true)) != nil {
			return p, fmt.Errorf("config.%s must be %s", m.name, m.form)
		}
		if p.command == nil { // nothing runs, so the rest means nothing
			break
		}
	}
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if name != "check" && name != "service" {
			fmt.Fprintf(sum, "%q:%s,", name, members[name])
		}
	}
	p.hash = hex.EncodeToString(sum.Sum(nil)[:12])
	return p, p.validate()
}

func (p program) validate() error {
	for name, value := range p.env {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(value, "\x00") {
			return fmt.Errorf("config.env: no environment can hold %.64q", name)
		}
	}
	address, err := url.Parse(p.check.HTTP)
	switch {
	case p.command != nil && !startable(p.command):
		return errors.New("config.command must begin with a program, and have no NUL")
	case p.dir != "" && !filepath.IsAbs(p.dir):
		return errors.New("config.dir must be an absolute path")
	case p.check.Command != nil && (p.check.HTTP != "" || !startable(p.check.Command)),
		p.check.HTTP != "" && (err != nil || address.Host == "" || address.Scheme != "http" && address.Scheme != "https"):
		return errors.New("config.check must be " + checkForm)
	}
	return nil
}

func startable(command []string) bool {
	return len(command) > 0 && command[0] != "" && !strings.Contains(strings.Join(command, ""), "\x00")
}

// SameProcess tells whether the process of one config will do for another.
func SameProcess(config, other string) bool {
	p, err := parse(config)
	q, err2 := parse(other)
	return err == nil && err2 == nil && p.hash == q.hash
}

// environment is the hive's own, without its way to NATS, with what the hive adds and what the config says.
func (p program) environment(own []string, added ...string) []string {
	all := map[string]string{}
	for _, v := range slices.Concat(own, added) {
		if name, value, _ := strings.Cut(v, "="); !strings.HasPrefix(name, "NATS_") {
			all[name] = value
		}
	}
	maps.Copy(all, p.env)
	delete(all, markName)
	env := make([]string, 0, len(all)+1)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		env = append(env, name+"="+all[name])
	}
	return env
}
