package audit

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime/spec"
	"muster/wire"
)

// builtInOps returns the ops of the built-in functions, by action.
func builtInOps() map[string]*spec.Op {
	ops := map[string]*spec.Op{}
	for _, fn := range builtin.Values() {
		for _, op := range fn.Ops {
			ops[fn.Name+"."+op.Name] = &op
		}
	}
	return ops
}

func TestRoutine_NamesOpsThatWouldBeRecorded(t *testing.T) {
	ops := builtInOps()
	for _, action := range routine {
		if op := ops[action]; op == nil || !op.Changes && !op.Restricted && !op.Private {
			t.Errorf("%s is not an op that the audit observes; remove it from routine, or correct it", action)
		}
	}
}

func TestEvents_CoverTheHotOpsAndAllHaveAnAction(t *testing.T) {
	for action, op := range builtInOps() {
		if op.Hot() && op.Changes && !slices.Contains([]string{"declare.set", "declare.create", "declare.apply"}, action) {
			t.Errorf("OfRequest skips the hot op %s; check that its changes are events, and list it here", action)
		}
	}
	for _, fn := range builtin.Values() {
		for _, stream := range fn.Streams() {
			for _, bucket := range stream.Sources {
				if eventActions[wire.BucketStream(bucket.Name)] == "" {
					t.Errorf("the events of %s are missing from eventActions", bucket.Name)
				}
			}
		}
	}
}

func TestOfRequest(t *testing.T) {
	failed := func(code wire.Code, outcome string) *wire.Error {
		return wire.Errorf(code, "MARKED").With("outcome", outcome)
	}
	ops := builtInOps()
	for name, c := range map[string]struct {
		subject, body  string
		reply          any
		failure        *wire.Error
		class          Class
		target, result string // no result for no entry
	}{
		"a change":               {subject: "secret.set.db", body: "MARKED", reply: wire.SecretChanged{Changed: true}, target: "db", result: OK},
		"no change":              {subject: "secret.set.db", reply: wire.SecretChanged{}, class: Read, target: "db", result: Unchanged},
		"a reply without a flag": {subject: "resolve.remove.web", reply: wire.ServiceRemoved{}, target: "web", result: OK},
		"a read":                 {subject: "declare.logs.h1.web", class: Read, target: "h1/web", result: OK},
		"a failed read":          {subject: "declare.logs.h1.web", failure: wire.Errorf(wire.Unavailable, "down")},
		"a dry run":              {subject: "rollout.start.r", body: `{"dry_run":true}`},
		"a value like a dry run": {subject: "secret.set.db", body: `{"dry_run":true}`, target: "db", result: OK},
		"a hot op":               {subject: "declare.set.h1.web"},
		"a hot op in an outage":  {subject: "declare.set.h1.web", failure: failed(wire.Unavailable, wire.Unknown)},
		"a refused hot op":       {subject: "declare.set.h1.web", failure: failed(wire.AgentDestroyed, wire.NotApplied), class: Refusal, target: "h1/web", result: "refused: AgentDestroyed"},
		"a routine op":           {subject: "resolve.heartbeat.web.w1"},
		"a refused routine op":   {subject: "resolve.heartbeat.web.w1", failure: failed(wire.LeaseExpired, wire.NotApplied), class: Refusal, target: "web/w1", result: "refused: LeaseExpired"},
		"an invalid name":        {subject: "secret.set.MARKED!", failure: failed(wire.InvalidRequest, wire.NotApplied), class: Refusal, result: "refused: InvalidRequest"},
		"not applied":            {subject: "app.remove.web", failure: failed(wire.Busy, wire.NotApplied)},
		"perhaps applied":        {subject: "app.remove.web", failure: failed(wire.Unavailable, wire.Unknown), target: "web", result: Unknown},
		"stored but unfinished":  {subject: "join.reset.r1", failure: failed(wire.DeadlineExceeded, wire.Recorded), target: "r1", result: Unknown},
	} {
		tokens := strings.Split(c.subject, ".")
		action := tokens[0] + "." + tokens[1]
		var want Entry
		if c.result != "" {
			want = Entry{User: "operator.alice", Action: action, Target: c.target, Result: c.result}
		}
		in := &spec.Inbound{Subject: "muster." + c.subject, Data: []byte(c.body), By: "operator.alice"}
		if class, got := OfRequest(tokens[0], ops[action], in, c.reply, c.failure); class != c.class || got != want {
			t.Errorf("%s: class %d and %+v, want %d and %+v", name, class, got, c.class, want)
		}
	}
}

func TestOfEvent(t *testing.T) {
	ipam := custom.EventStream("ipam")
	for name, c := range map[string]struct {
		stream, bucket, eventType, by string
		user, action                  string // no action for no entry
	}{
		"a declaration":               {wire.StreamEvents, wire.BucketWanted, "", "operator.alice", "operator.alice", "hive.declared"},
		"a service":                   {wire.StreamEvents, wire.BucketServices, wire.EventResolved, "operator.alice", "operator.alice", "service.changed"},
		"the resolver":                {wire.StreamEvents, wire.BucketServices, wire.EventResolved, "", "", ""},
		"a function names a user":     {ipam, custom.Bucket("ipam"), "", "admin.root", "unverified:admin.root", "function.ipam.changed"},
		"a function passes a claim":   {ipam, custom.Bucket("ipam"), "", "unverified:x", "unverified:x", "function.ipam.changed"},
		"a function poses as another": {ipam, wire.BucketServices, wire.EventResolved, "", "", "function.ipam.changed"},
	} {
		var want Entry
		if c.action != "" {
			want = Entry{User: c.user, Action: c.action, Target: "k", Result: "revision 7"}
		}
		header := nats.Header{
			wire.HeaderStreamSource: {wire.BucketStream(c.bucket) + " 7 > >"}, wire.HeaderCEType: {c.eventType}, wire.HeaderCEAuthID: {c.by}, wire.HeaderCESubject: {"k"},
		}
		if got := ofEvent(c.stream, header.Get, time.Time{}); got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

func TestFilter(t *testing.T) {
	noon := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		filter Filter
		user   string
		want   bool
	}{
		{Filter{}, "", true},
		{Filter{User: "operator:alice"}, "operator.alice", true},
		{Filter{User: "operator.alice"}, "operator.alice", true},
		{Filter{User: "operator:alice"}, "unverified:operator.alice", true},
		{Filter{User: "operator:alice"}, "operator.alice2", false},
		{Filter{User: "operator:alice"}, "", false},
		{Filter{User: "unverified:operator.alice"}, "operator.alice", false},
		{Filter{User: "trigger:/ci"}, "trigger:/ci", true},
		{Filter{Since: noon}, "", true},
		{Filter{Since: noon.Add(1)}, "", false},
		{Filter{Until: noon}, "", false},
		{Filter{Until: noon.Add(1)}, "", true},
	} {
		if got := c.filter.matcher()(Entry{Time: noon, User: c.user}); got != c.want {
			t.Errorf("%+v matches %q at noon: %v", c.filter, c.user, got)
		}
	}
}
