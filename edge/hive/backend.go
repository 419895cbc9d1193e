package hive

import (
	"cmp"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/edge/hive/runner"
	"muster/wire"
)

// doubtsMax is for how many looks that cannot tell an agent stays a backend.
const doubtsMax = 3

// service is what an agent serves, as its config says; zero for nothing.
type service struct {
	Name    string `json:"name"`
	Address string `json:"address"`
}

// backend is an agent of the runner as a backend.
type backend struct {
	service    service // the last that was declared
	offered    bool    // it is still
	serves     bool
	unreadable string // why its config names no service
	refused    string // why it has no lease
}

func serviceOf(config string) (s service, problem string) {
	var c struct {
		Service *jsontext.Value `json:"service"`
	}
	if json.Unmarshal([]byte(cmp.Or(config, "{}")), &c) != nil || c.Service == nil {
		return s, ""
	}
	if json.Unmarshal(*c.Service, &s, json.RejectUnknownMembers(true)) != nil || !wire.ValidName(s.Name) || s.Address == "" {
		return service{}, `config.service must be {"name":"web","address":"host:port"}, with a name that matches ` + wire.NamePattern
	}
	return s, ""
}

// offer takes a new wish. A backend whose process is about to go is taken out at once, not when it has its turn. One that an earlier
// process of the hive left is not touched before something is known.
func (p *plan) offer(a *agent) {
	goal := a.goal()
	if !p.backends || goal == "" {
		return
	}
	s, problem := serviceOf(a.config)
	if a.unreadable = ""; goal == wire.Up {
		a.unreadable = problem
	}
	a.service, a.offered = cmp.Or(s, a.service), s != service{} && goal == wire.Up
	if !a.offered || !a.runs || a.serves && !runner.SameProcess(a.has, a.config) {
		p.serve(a, false)
	}
}

// serve takes whether an agent is well enough to be a backend.
func (p *plan) serve(a *agent, well bool) {
	if a.service == (service{}) || well && (a.state != wire.Up || a.has != a.config) { // seen of what it was before
		return
	}
	a.serves = well && a.offered
	p.touched = append(p.touched, a)
}

// refuse takes why an agent gets no lease, nil when nothing stands against one.
func (p *plan) refuse(a *agent, why error, now time.Time) {
	before := a.refused
	if a.refused = ""; why != nil {
		a.refused = "it is no backend of " + a.service.Name + ": " + textOf(why)
	}
	if a.refused != before {
		p.tell(now)
	}
}
