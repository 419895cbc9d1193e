package acceptance

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestSledAsHive(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		all, roles := []string{"a", "b", "c", "d"}, []string{"operator", "function:join", "function:declare"}
		for _, serial := range all {
			roles = append(roles, "sled:913-0000019:"+serial+":h"+serial)
		}
		s := startAuthServer(t, "conf", "", roles...)
		for _, name := range []string{wire.Declare, wire.Join} {
			launch(t, s.argsAs("function."+name, "serve", name, "--http", "127.0.0.1:0")...).waitReady()
		}
		var sleds []*program
		for _, serial := range all {
			sleds = append(sleds, launch(t, s.argsAs("sled.913-0000019."+serial+".h"+serial, "sled", "--part", "913-0000019", "--serial", serial,
				"--store", t.TempDir(), "--hive", "h"+serial, "--on-change", "true", "--http", "127.0.0.1:0")...))
		}
		f := &sledFleet{t: t, nc: s.connect("operator.operator")}
		labelled := func(hive, want string) {
			t.Helper()
			natstest.Eventually(t, startLimit, hive+" has "+want, func() bool {
				var has wire.Labelled
				mustRequest(t, f.nc, "muster.declare.label."+hive, "").mustDecode(t, &has)
				return fmt.Sprint(has.Labels) == "map["+want+"]"
			})
		}
		mustRequest(t, f.nc, "muster.declare.label.ha", `{"labels":{"zone":"z"}}`).mustSucceed(t)
		mustRequest(t, f.nc, "muster.declare.set.ha.web", stateBody("up")).mustSucceed(t)
		f.startJoin("r1", "172.20.15.22", all[:3]...)
		labelled("ha", "part:913-0000019 rack:r1 serial:a zone:z")
		natstest.Eventually(t, startLimit, "the hive applies its declaration, and is ready", func() bool {
			var status wire.HiveStatus
			mustRequest(t, f.nc, "muster.declare.status.ha", "").mustDecode(t, &status)
			ready, _ := fetch(t, sleds[0].httpAddress()+"/readyz")
			return status.InSync && ready == 200
		})
		f.change("complete", "")
		sleds[0].signal(syscall.SIGTERM)
		if code := sleds[0].waitExit(startLimit); code != 0 || strings.Contains(strings.ToLower(sleds[0].err.String()), "violation") {
			t.Errorf("exit %d: %s", code, sleds[0].err)
		}
		f.change("members", membersBody(all[1:]...))
		labelled("ha", "zone:z")
		labelled("hd", "part:913-0000019 rack:r1 serial:d")
		labelled("hb", "part:913-0000019 rack:r1 serial:b")
		time.Sleep(time.Second) // join may still be labelling the hives, and would overwrite the move
		mustRequest(t, f.nc, "muster.declare.label.hb", `{"labels":{"rack":"moved"}}`).mustSucceed(t)
		mustRequest(t, f.nc, "muster.join.reset.r1", `{"confirm":"r1","force":true}`, wire.HeaderTimeout, "20s").mustSucceed(t)
		labelled("hd", "")
		labelled("hb", "part:913-0000019 rack:moved serial:b")
	})
}

// Labels select secrets, so a sled cannot get the hive of another host labelled by naming it.
func TestSledAsHive_NeedsTheHivesRole(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		hives := map[string]string{"a": "other", "b": "unknown", "c": "late", "d": "released"}
		s := startAuthServer(t, "conf", "", "operator", "admin", "function:join", "function:declare", "hive:other",
			"sled:913-0000019:a", "sled:913-0000019:b", "sled:913-0000019:c", "sled:913-0000019:d")
		for _, name := range []string{wire.Declare, wire.Join} {
			launch(t, s.argsAs("function."+name, "serve", name, "--http", "127.0.0.1:0")...).waitReady()
		}
		report := func(hive, body string) {
			t.Helper()
			if _, err := s.connect("admin.admin").Request(wire.KeySubject(wire.BucketReported, hive), []byte(body), startLimit); err != nil {
				t.Fatal(err)
			}
		}
		report("released", `{"wanted_revision":0,"agents":{}}`)
		launch(t, s.argsAs("hive.other", "hive", "--name", "other")...)
		for serial, hive := range hives {
			launch(t, s.argsAs("sled.913-0000019."+serial, "sled", "--part", "913-0000019", "--serial", serial, "--store", t.TempDir(), "--hive", hive)...)
		}
		f := &sledFleet{t: t, nc: s.connect("operator.operator")}
		f.startJoin("r1", "172.20.15.22", "a", "b", "c", "d")
		time.Sleep(time.Minute)
		report("late", `{"version":"4","sled":{"part_number":"913-0000019","serial_number":"c"}}`)
		time.Sleep(15 * time.Second)

		var status struct {
			Problems []wire.SledProblem `json:"problems"`
		}
		mustRequest(t, f.nc, "muster.join.status.r1", "").mustDecode(t, &status)
		for serial, hive := range hives {
			var has wire.Labelled
			mustRequest(t, f.nc, "muster.declare.label."+hive, "").mustDecode(t, &has)
			isRefused, advice := serial == "a" || serial == "b", "the role sled:913-0000019:"+serial+":"+hive
			if (len(has.Labels) == 0) != isRefused || strings.Contains(fmt.Sprint(status), advice) != isRefused {
				t.Errorf("hive %s has the labels %v; status: %v", hive, has.Labels, status)
			}
		}
	})
}
