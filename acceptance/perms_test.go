package acceptance

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/functions/join"
	"muster/functions/resolve"
	"muster/internal/server/builtin"
	"muster/internal/server/pki"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// trace records what clients publish and subscribe to, by connection id.
type trace struct {
	mu  sync.Mutex
	did map[string]map[string]bool // connection, then "PUB subject" or "SUB subject [queue]"
}

func (*trace) Noticef(string, ...any) {}
func (*trace) Warnf(string, ...any)   {}
func (*trace) Fatalf(string, ...any)  {}
func (*trace) Errorf(string, ...any)  {}
func (*trace) Debugf(string, ...any)  {}
func (l *trace) Tracef(format string, v ...any) {
	// A line looks like: 127.0.0.1:4 - cid:7 - "name" - <<- [SUB subject queue 1]
	client, operation, isFromClient := strings.Cut(fmt.Sprintf(format, v...), " - <<- [")
	if !isFromClient {
		return
	}
	_, id, _ := strings.Cut(client, "cid:")
	id, _, _ = strings.Cut(id, " ")

	var what string
	switch words := strings.Fields(operation); words[0] {
	case "PUB", "HPUB":
		what = "PUB " + words[1]
	case "SUB":
		what = strings.Join(words[:len(words)-1], " ")
	default:
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.did[id] == nil {
		l.did[id] = map[string]bool{}
	}
	l.did[id][what] = true
}

// uses maps each function to a scenario that exercises all of its permissions.
var uses = map[string]func(t *testing.T, operator, reader *nats.Conn){
	wire.Declare: useDeclare, wire.Join: useJoin, wire.Resolve: useResolve, wire.Rollout: useRollout, wire.Registry: useRegistry,
	wire.App: useApp, wire.File: useFile, wire.Secret: useSecret,
}

// TestPerms_AreSufficientAndMinimal runs functions, sleds, a hive and an operator, each with its own generated permissions.
func TestPerms_AreSufficientAndMinimal(t *testing.T) {
	roles := []string{"operator", "reader", "trigger", "dead", "admin", "hive:h1"}
	for _, name := range builtin.Names() {
		roles = append(roles, "function:"+name)
	}
	for _, serial := range serials(3) {
		roles = append(roles, "sled:913-0000019:"+serial)
	}
	forEachFormat(t, func(t *testing.T, format string) {
		s := startAuthServer(t, format, "", roles...)
		log := &trace{did: map[string]map[string]bool{}}
		s.Server().SetLogger(log, false, true)
		var serving []*program
		key := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(key, pki.NewSecret().Text(), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first replicas create the events stream; the second find it and check its progress
			for _, name := range builtin.Names() {
				serving = append(serving, launch(t, s.argsAs("function."+name, "serve", name, "--http", "127.0.0.1:0", "--secret-file", key)...))
			}
			for _, p := range serving {
				p.waitReady()
			}
		}
		for _, p := range serving {
			p.get("/metrics") // measures the account's storage
		}
		all := slices.Clone(serving)
		store := t.TempDir()
		for i, serial := range serials(3) {
			all = append(all, launch(t, s.argsAs("sled.913-0000019."+serial, "sled", "--part", "913-0000019", "--serial", serial,
				"--store", filepath.Join(store, fmt.Sprint(i)), "--http", "127.0.0.1:0")...))
		}
		all = append(all, launch(t, s.argsAs("hive.h1", "hive", "--name", "h1", "--http", "127.0.0.1:0")...))
		operator, reader := s.connect("operator.operator"), s.connect("reader.reader")
		actAsCustomFunction(t, s.connect("admin.admin"))
		for _, name := range builtin.Names() {
			use := uses[name]
			if use == nil {
				t.Fatalf("function %s has no scenario: add it to uses", name)
			}
			use(t, operator, reader)
		}
		usePrune(t, operator)
		launch(t, s.argsAs("reader.reader", "status")...).waitExit(startLimit) // makes the replicas build health reports
		mustRequest(t, s.connect("hive.h1"), "muster.resolve.announce.h1.agents.a", `{"address":"[fd00::3]:80"}`).mustSucceed(t)
		mustRequest(t, s.connect("hive.h1"), "muster.resolve.lookup.agents", "").mustSucceed(t)
		useAssetsAsHive(t, operator, s.connect("hive.h1"))
		useTriggers(t, s.connect("trigger.trigger"))
		useDeadLetters(t, operator, reader)
		if err := s.connect("dead.dead").Publish("muster.trigger.nosuch.op", nil); err != nil { // a function must dead-letter it
			t.Fatal(err)
		}
		unlock := launch(t, s.argsAs("sled.913-0000019.2FAKE001", "sled", "unlock", "--part", "913-0000019", "--serial", "2FAKE001",
			"--store", filepath.Join(store, "0"))...)
		if code := unlock.waitExit(startLimit); code != 0 {
			t.Errorf("unlock: exit %d", code)
		}
		mustRequest(t, operator, "muster.join.adopt.r1", "").mustSucceed(t)
		mustRequest(t, operator, "muster.join.reset.r1", `{"confirm":"r1"}`).mustDecode(t, &wire.RackWasReset{})
		for _, p := range all[len(serving):] {
			if status, body := fetch(t, p.httpAddress()+"/readyz"); status != 200 {
				t.Errorf("readyz of %v: %d %s", p.cmd.Args[1:3], status, body)
			}
		}
		if format == "conf" {
			var unused []string
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("unused permissions: %s", strings.Join(unused, "; "))
				}
			})
			natstest.Eventually(t, startLimit, "all permissions are used, except those for stopping", func() bool {
				time.Sleep(time.Second) // a scan costs more than a second of fake time
				unused = slices.DeleteFunc(s.unused(log), func(what string) bool { return strings.Contains(what, "CONSUMER.DELETE") })
				return len(unused) == 0
			})
			for _, p := range serving { // a graceful stop also needs permissions
				p.signal(syscall.SIGTERM)
			}
			for _, p := range serving {
				if code := p.waitExit(startLimit); code != 0 {
					t.Errorf("%v: exit %d", p.cmd.Args[1:3], code)
				}
			}
			natstest.Eventually(t, startLimit, "all permissions are used", func() bool { // the server has seen them leave
				unused = s.unused(log)
				return len(unused) == 0
			})
		}
		for _, p := range append(all, unlock) {
			if strings.Contains(strings.ToLower(p.err.String()), "permissions violation") {
				t.Errorf("%v had a permissions violation: %s", p.cmd.Args[1:3], tail(p.err.String(), 2000))
			}
		}
	})
}

var httpPrinted = regexp.MustCompile(`(?m)^http=(\S+)$`)

// httpAddress returns the address on which a hive or sled serves HTTP.
func (p *program) httpAddress() string {
	p.t.Helper()
	var m []string
	natstest.Eventually(p.t, startLimit, "the program prints its HTTP address", func() bool {
		m = httpPrinted.FindStringSubmatch(p.out.String())
		return m != nil
	})
	return m[1]
}

// useDeclare calls every op of declare as an operator, with and without an id, and reads the
// results as a reader.
func useDeclare(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	events, err := reader.SubscribeSync("muster.event.hive.h1")
	if err := errors.Join(err, reader.Flush()); err != nil {
		t.Fatal(err)
	}
	mustRequest(t, operator, "muster.declare.create.h1.a", stateBody("up")).mustSucceed(t)
	if m, err := events.NextMsg(startLimit); err != nil || m.Header.Get("ce-type") != "muster.hive.declared.v1" {
		t.Errorf("the reader receives no event: %v", err)
	}
	mustRequest(t, operator, "muster.declare.set.h1.a", stateBody("paused"), "Muster-Request-Id", "once").mustSucceed(t)
	mustRequest(t, operator, "muster.declare.set.h1.a", stateBody("paused"), "Muster-Request-Id", "once").mustSucceed(t)
	mustRequest(t, operator, "muster.declare.apply.h1", `{"agents":{"b":{"state":"up"}}}`).mustSucceed(t)
	mustRequest(t, reader, "muster.declare.view.h1", "").mustSucceed(t)
	natstest.Eventually(t, startLimit, "the hive does what is declared", func() bool {
		var status wire.HiveStatus
		mustRequest(t, reader, "muster.declare.status.h1", "").mustDecode(t, &status)
		return status.InSync
	})
	mustRequest(t, reader, "muster.declare.list", "").mustDecode(t, &wire.Hives{})
	mustRequest(t, reader, "muster.declare.fleet", "").mustDecode(t, &wire.Fleet{})
	mustRequest(t, reader, "muster.declare.history.h1", "").mustDecode(t, &wire.History{})
	mustRequest(t, operator, "muster.declare.label.h1", `{"labels":{"zone":"b"}}`, "Muster-Request-Id", "once").mustSucceed(t)
	removed := mustRequest(t, operator, "muster.declare.remove.h1", `{"confirm":"h1","force":true}`).mustSucceed(t)
	mustRequest(t, operator, "muster.declare.undo.h1", fmt.Sprintf(`{"revision":%d}`, removed.Revision)).mustSucceed(t)
}

// useJoin does the same with join, and leaves a rack that has joined.
func useJoin(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	natstest.Eventually(t, startLimit, "three sleds answer", func() bool {
		var sleds wire.Sleds
		mustRequest(t, reader, "muster.join.sleds", "").mustDecode(t, &sleds)
		return len(sleds.Sleds) == 3
	})
	mustRequest(t, operator, "muster.join.start.r1", joinBody("172.20.15.22", serials(3)...), "Muster-Request-Id", "once").mustDecode(t, &wire.JoinStarted{})
	waitState(t, reader, "r1", join.AwaitingCompletion)
	mustRequest(t, operator, "muster.join.complete.r1", "").mustDecode(t, &wire.JoinCompleted{})
	mustRequest(t, reader, "muster.join.network.r1", "").mustDecode(t, &wire.RackNetwork{})
	if m, err := reader.Request("muster.join.operation.r1", nil, 5*time.Second); err != nil || !strings.Contains(string(m.Data), "multirack_join_completed") {
		t.Errorf("operation: %v, %s", err, m.Data)
	}
	mustRequest(t, reader, "muster.join.racks", "").mustDecode(t, &wire.Racks{})
}

// useResolve does the same with resolve.
func useResolve(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	mustRequest(t, operator, "muster.resolve.define.fixed", `{"static":{"one":"[fd00::1]:80"}}`, "Muster-Request-Id", "once").mustDecode(t, &wire.ServiceDefined{})
	var lease wire.Lease
	mustRequest(t, operator, "muster.resolve.register.leased.one", `{"address":"[fd00::2]:80"}`, "Muster-Request-Id", "once").mustDecode(t, &lease)
	mustRequest(t, operator, "muster.resolve.heartbeat.leased.one", `{"lease":"`+lease.Lease+`"}`).mustDecode(t, &lease)
	for _, service := range []string{"fixed", "leased"} {
		natstest.Eventually(t, startLimit, service+" is resolved", func() bool {
			var answer wire.Answer
			m, err := reader.Request("muster.resolve.lookup."+service, nil, 5*time.Second)
			return err == nil && json.Unmarshal(m.Data, &answer) == nil && answer.Status == wire.StatusFresh && len(answer.Backends) == 1
		})
	}
	mustRequest(t, reader, "muster.resolve.services", "").mustDecode(t, &wire.Services{})
	w, err := resolve.Watch(t.Context(), reader, "fixed")
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	natstest.Eventually(t, startLimit, "the reader watches a service", func() bool {
		backends, err := w.Backends()
		return err == nil && len(backends) == 1
	})
	mustRequest(t, operator, "muster.resolve.deregister.leased.one", `{"lease":"`+lease.Lease+`"}`).mustDecode(t, &wire.Deregistered{})
	mustRequest(t, operator, "muster.resolve.remove.fixed", "").mustDecode(t, &wire.ServiceRemoved{})
}

// useTriggers publishes an invalid trigger for each function, which dead-letters it.
func useTriggers(t *testing.T, nc *nats.Conn) {
	t.Helper()
	for i, fn := range builtin.Values() {
		changes := slices.IndexFunc(fn.Ops, func(op runtime.Op) bool { return op.Triggerable() })
		if changes < 0 {
			continue // the function accepts no triggers
		}
		subject := wire.TriggerSubject(fn.Name, fn.Ops[changes].Name, slices.Repeat([]string{"x"}, len(fn.Ops[changes].IDs))...)
		header := nats.Header{
			"ce-specversion": {"1.0"}, "ce-id": {fmt.Sprint(i)}, "ce-source": {"/test"}, "ce-type": {"test"}, "ce-datacontenttype": {"application/json"},
		}
		if err := nc.PublishMsg(&nats.Msg{Subject: subject, Header: header, Data: []byte(`{"nothing":1}`)}); err != nil {
			t.Fatal(err)
		}
	}
}

// onlyOnNodes matches the ops that `muster serve` lacks.
var onlyOnNodes = regexp.MustCompile(`^muster\.registry\.(deploy|rollback|logs|grant)\.`)

// rarelyUsed lists the permissions that not every run exercises.
var rarelyUsed = map[string]string{
	"muster.hive.*.run.*":      "only for a hive with --run, as in TestApps_ReleaseAndRun",
	"_INBOX.function.hive.*.*": "likewise",

	"muster.declare.label.*":                                  "a sled is a hive, as in TestSledAsHive",
	"$JS.API.STREAM.MSG.GET.KV_muster_reported":               "the hourly collection of files and secrets",
	"$JS.API.CONSUMER.INFO.KV_muster_racks.muster-join":       "the work queue is there with other settings",
	"$JS.API.CONSUMER.INFO.KV_muster_rollouts.muster-rollout": "likewise",
	"$JS.API.STREAM.LEADER.STEPDOWN.MUSTER_EVENTS":            "the events stand still, on several servers",
}

// scans matches the requests that only a large fleet causes. TestFleet_OnTwoReplicas covers them.
var scans = regexp.MustCompile(`\.CONSUMER\.(CREATE|MSG\.NEXT|DELETE)\.KV_muster_(wanted|reported|labels|rollouts|apps)\.\*(\.\$KV\.\w+\.\*)?$`)

// sharedSetup matches the requests that the first function makes on behalf of all: looking up and
// creating buckets and streams, and dead-lettering unroutable triggers.
var sharedSetup = regexp.MustCompile(`\.STREAM\.(CREATE|INFO)\.|\.(STREAM\.MSG\.(GET|DELETE)|CONSUMER\.INFO)\.MUSTER_TRIGGERS`)

// unused returns the permissions that were granted but never used.
func (s *authServer) unused(log *trace) (all []string) {
	s.t.Helper()
	conns, err := s.Server().Connz(&server.ConnzOptions{Username: true, Limit: 1000, State: server.ConnAll})
	if err != nil {
		s.t.Fatal(err)
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	board := regexp.MustCompile(`2FAKE00\d`) // sleds have different roles, so their usage is combined
	did, anybody := map[string]map[string]bool{}, map[string]bool{}
	for _, by := range log.did {
		for what := range by {
			anybody[what] = true
		}
	}
	for user, p := range s.userPermissions() {
		user = board.ReplaceAllString(user, "*")
		if did[user] == nil {
			did[user] = map[string]bool{}
		}
		for _, c := range conns.Conns {
			if c.AuthorizedUser == p.nkey {
				maps.Copy(did[user], log.did[fmt.Sprint(c.Cid)])
			}
		}
	}
	for user, p := range s.userPermissions() {
		if kind, _, _ := strings.Cut(user, "."); slices.Contains([]string{"operator", "reader", "trigger", "dead", "admin"}, kind) {
			continue
		}
		for verb, subjects := range map[string][]string{"PUB ": p.publish, "SUB ": p.subscribe} {
			for _, subject := range subjects {
				by := did[board.ReplaceAllString(user, "*")]
				// The registry pings the other functions only after an upgrade, as in TestReleased_LevelOnOwnNATS.
				if sharedSetup.MatchString(subject) || user == "function.registry" && verb == "PUB " && wire.IsDiscovery(subject) {
					by = anybody
				}
				if rarelyUsed[subject] == "" && !scans.MatchString(subject) && !onlyOnNodes.MatchString(subject) && !used(by, verb+subject) {
					all = append(all, fmt.Sprintf("%s may %s%s and never did", user, verb, subject))
				}
			}
		}
	}
	return all
}

func used(did map[string]bool, pattern string) bool {
	if did[pattern] {
		return true
	}
	for what := range did {
		if server.SubjectsCollide(strings.ReplaceAll(what, " ", "."), strings.ReplaceAll(pattern, " ", ".")) {
			return true
		}
	}
	return false
}
