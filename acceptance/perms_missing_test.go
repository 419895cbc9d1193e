package acceptance

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/edge/hive"
	"muster/functions/declare"
	"muster/internal/network"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

// userConfig returns the server configuration of a password user with the given permissions.
func userConfig(name string, p permissions, allowResponses bool) string {
	quoted := func(subjects []string) (all []string) {
		for _, s := range subjects {
			all = append(all, fmt.Sprintf("%q", s))
		}
		return all
	}
	text := fmt.Sprintf("{user: %q, password: less, permissions: {\n publish: {allow: [%s]}\n subscribe: {allow: [%s]}\n",
		name, strings.Join(quoted(p.publish), ","), strings.Join(quoted(p.subscribe), ","))
	if allowResponses {
		text += " allow_responses: {max: 1, expires: \"65s\"}\n"
	}
	return text + "}}\n"
}

func without(all []string, gone ...string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(gone, s) })
}

// ready reports whether all checks pass, except those of triggers, for a function that is not being
// served.
func ready(checks []runtime.Check) bool {
	return !slices.ContainsFunc(checks, func(c runtime.Check) bool { return !c.OK && !strings.HasPrefix(c.Name, "triggers ") })
}

// TestPerms_ReadinessNamesEachMissingPermission removes each permission of a function in turn, and expects readiness to name it.
func TestPerms_ReadinessNamesEachMissingPermission(t *testing.T) {
	tier.Slow(t)
	for _, fn := range builtin.Values() {
		fn.Ready = nil // only a function that serves can pass its own check
		t.Run(fn.Name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) { removeEachPermission(t, fn) })
		})
	}
}

func removeEachPermission(t *testing.T, fn runtime.Function) {
	user := "function." + fn.Name
	full := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
	full.generateUsers("conf", "function:"+fn.Name)
	p := full.userPermissions()[user]
	var removed []string // user less<i> lacks removed[i]
	conf := userConfig("whole", p, true)
	remove := func(what string, p permissions, answers bool) {
		conf += userConfig(fmt.Sprint("less", len(removed)), p, answers)
		removed = append(removed, what)
	}
	for _, s := range p.publish {
		if slices.ContainsFunc(p.publish, func(wider string) bool { return wider != s && wire.Within(s, wider) }) {
			continue // another permission covers it
		}
		remove("publish to "+s, permissions{publish: without(p.publish, s), subscribe: p.subscribe}, true)
	}
	for _, s := range p.subscribe {
		remove("subscribe to "+s, permissions{publish: p.publish, subscribe: without(p.subscribe, s)}, true)
	}
	remove("reply to requests", p, false)

	s, fns := serverWithUsers(t, conf), []runtime.Function{fn}
	permitted := busAs(t, s.URL(), "whole", user)
	natstest.Eventually(t, startLimit, "ready with all permissions", func() bool { return ready(permitted.Checks(t.Context(), fns)) })
	for i, what := range removed {
		bus := busAs(t, s.URL(), fmt.Sprint("less", i), user)
		want, holds := readinessWithout(fn, what)
		natstest.Eventually(t, startLimit, "without permission to "+what+": "+want, func() bool {
			checks := bus.Checks(t.Context(), fns)
			return holds(ready(checks), fmt.Sprint(checks))
		})
		_ = bus.Close(t.Context()) // it may lack the permission to drain
	}
}

// readinessWithout returns what readiness must report when fn lacks one permission.
func readinessWithout(fn runtime.Function, what string) (want string, holds func(ready bool, report string) bool) {
	first := spec.RequiredPermissionsOf([]runtime.Function{fn}, wire.Inbox("function."+fn.Name))
	_, subject, _ := strings.Cut(what, " to ")
	switch {
	case strings.HasSuffix(what, wire.APIUserInfo):
		return "ready, with unknown permissions", func(ready bool, report string) bool {
			return ready && strings.Contains(report, "unknown: no reply")
		}
	case strings.Contains(what, "STREAM.CREATE"), strings.HasSuffix(what, wire.APIMessageGet(wire.StreamEvents)):
		return "ready, because the buckets exist and their events need not be read", func(ready bool, _ string) bool { return ready }
	case fn.Added, subject != "requests" && !slices.Contains(slices.Concat(first.Publish, first.Subscribe), subject):
		return "named, and ready for what users of the first release may do", func(ready bool, report string) bool {
			return (fn.Added || ready) && strings.Contains(report, strings.TrimSuffix(subject, ">"))
		}
	}
	named := strings.TrimSuffix(strings.TrimPrefix(what, "subscribe to _INBOX."), ">") // as the server's error names it
	return "named, and not ready", func(ready bool, report string) bool { return !ready && strings.Contains(report, named) }
}

// A hive stays ready if its user may not read its own report, as with users from older releases.
func TestPerms_HiveOfAnOlderRelease(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
		full.generateUsers("conf", "hive:h1")
		p := full.userPermissions()["hive.h1"]
		read := wire.APIConsumerCreate(wire.BucketStream(wire.BucketReported), "*", wire.KeySubject(wire.BucketReported, "h1"))
		older := without(p.publish, read)
		if len(older) != len(p.publish)-1 {
			t.Fatalf("%s is not among %v", read, p.publish)
		}
		write := wire.KeySubject(wire.BucketReported, "h1")
		s := serverWithUsers(t, userConfig("older", permissions{publish: older, subscribe: p.subscribe}, false)+
			userConfig("mute", permissions{publish: without(older, write), subscribe: p.subscribe}, false))
		reported := func(user string) string {
			checks := busAs(t, s.URL(), user, "hive.h1").Checks(t.Context(), []runtime.Function{hive.Function("h1")})
			if ready(checks) {
				return "ready"
			}
			return fmt.Sprint(checks)
		}
		if got := reported("older"); got != "ready" {
			t.Errorf("without the permission to read its report: %s", got)
		}
		if got := reported("mute"); !strings.Contains(got, write) {
			t.Errorf("without the permission to report: %s", got)
		}
	})
}

func serverWithUsers(t *testing.T, users string) *natstest.Node {
	t.Helper()
	file := filepath.Join(t.TempDir(), "server.conf")
	if err := os.WriteFile(file, []byte("jetstream: {}\nauthorization { users: [\n"+users+"] }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return natstest.StartConfig(t, file)
}

// busAs connects as a user, with the inbox prefix of another user.
func busAs(t *testing.T, url, user, inbox string) *runtime.Bus {
	t.Helper()
	bus, err := runtime.Connect(runtime.Options{
		Name: user, Log: slog.New(slog.DiscardHandler),
		Dial: func(o ...nats.Option) (*nats.Conn, error) {
			return network.ConnectNATS(url, append(o, nats.UserInfo(user, "less"), nats.CustomInboxPrefix("_INBOX."+inbox))...)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { bus.Close(t.Context()) })
	natstest.Eventually(t, startLimit, "connected", func() bool { return bus.Conn().IsConnected() })
	return bus
}

// If readiness cannot detect a missing permission, the request that needs it reports it.
func TestPerms_RequestNamesAMissingPermission(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
		full.generateUsers("conf", "function:declare")
		p := full.userPermissions()["function.declare"]
		record, get := wire.RecordSubjects(wire.BucketWanted, 1), wire.APIMessageGet(wire.BucketStream(wire.BucketWanted))
		s := serverWithUsers(t, "{user: root, password: less}\n"+
			userConfig("nowrite", permissions{publish: without(p.publish, record, wire.APIUserInfo), subscribe: p.subscribe}, true)+
			userConfig("noread", permissions{publish: without(p.publish, get, wire.APIUserInfo), subscribe: p.subscribe}, true))
		nc := natstest.Connect(t, s.URL(), nats.UserInfo("root", "less"))
		for user, subject := range map[string]string{"nowrite": "muster.declare.set.h1.a", "noread": "muster.declare.view.h1"} {
			bus := busAs(t, s.URL(), user, "function.declare")
			fn := declare.New(declare.Deps{Wanted: bus.Bucket(runtime.Wanted), Reported: bus.Bucket(runtime.Reported), Now: time.Now})
			service, err := bus.Serve(t.Context(), fn, prometheus.NewRegistry())
			if err != nil {
				t.Fatal(err)
			}
			natstest.Eventually(t, startLimit, "the bucket exists", func() bool {
				e := mustRequest(t, nc, subject, stateBody("up"))
				if strings.Contains(subject, "view") {
					e = mustRequest(t, nc, subject, "")
				}
				return e.failure != nil && e.failure.Code == wire.Unavailable && e.failure.Details["reason"] == wire.PermissionDenied
			})
			if err := bus.Stop(t.Context(), service); err != nil {
				t.Error(err)
			}
		}
	})
}

// A function that may not create its buckets reports that, and becomes ready once another user has
// created them.
func TestPerms_WithoutPermissionToCreateBuckets(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
		full.generateUsers("conf", "function:declare")
		p := full.userPermissions()["function.declare"]
		create := "$JS.API.STREAM.CREATE."
		s := serverWithUsers(t, "{user: root, password: less}\n"+userConfig("uses", permissions{
			publish:   slices.DeleteFunc(slices.Clone(p.publish), func(s string) bool { return strings.HasPrefix(s, create) }),
			subscribe: p.subscribe,
		}, true))
		fns := []runtime.Function{declare.New(declare.Deps{})}
		bus := busAs(t, s.URL(), "uses", "function.declare")
		natstest.Eventually(t, startLimit, "what is missing is named", func() bool {
			reported := fmt.Sprint(bus.Checks(t.Context(), fns))
			return strings.Contains(reported, create+"KV_muster_wanted") && strings.Contains(reported, create+"KV_muster_reported")
		})
		nc := natstest.Connect(t, s.URL(), nats.UserInfo("root", "less"))
		for _, c := range runtime.Topology(fns, 1) {
			body, err := json.Marshal(c)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := nc.Request(create+c.Name, body, startLimit); err != nil {
				t.Fatal(err)
			}
		}
		natstest.Eventually(t, startLimit, "the replica is ready with the existing buckets", func() bool {
			return ready(bus.Checks(t.Context(), fns))
		})
	})
}
