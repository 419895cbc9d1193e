package declare

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

const strictConfig = `{"command":["x"],"check":{"command":["y"],"strict":true}}`

func TestFleet_AgreesWithStatusAfterAnyWrites(t *testing.T) {
	property.Check(t, func(rt *rapid.T) {
		r, age := newFixture(), time.Duration(0)
		r.now = func() time.Time { return time.Now().Add(age) }
		all := newFleetIndex(Deps{Wanted: r.wantedLog, Reported: r.reportedLog, Now: r.now})
		pick := func(of ...string) string { return rapid.SampledFrom(of).Draw(rt, "pick") }
		agents := func(more ...string) string {
			var fields []string
			for _, name := range pick("a", "a", "", "b", "ca", "abc") {
				fields = append(fields, fmt.Sprintf(`"%c":{"state":%q%s}`, name, pick("up", "up", "up", "destroyed", "paused", "unknown", ""), pick(more...)))
			}
			return strings.Join(fields, ",")
		}
		for range 40 {
			switch age = 0; pick("declare", "report", "report", "wait", "remove", "forget", "garble") {
			case "declare":
				r.wantedLog.Put("h", []byte(`{"agents":{`+agents("", "", `,"config":`+strictConfig, `,"replaces":2`)+`}}`))
			case "report":
				_, revision := r.stored(t, "h")
				r.reportedLog.Put("h", fmt.Appendf(nil, `{"wanted_revision":%d%s,"agents":{%s}}`, revision,
					pick(`,"process":"p"`, "", `,"process":"p","features":["check.strict"]`, `,"problem":"duplicate"`),
					agents("", `,"warning":"typo"`, `,"crashes":3`, `,"notice":"killed"`, `,"error":"no"`, `,"config_hash":"`+wire.Config(strictConfig).Hash()+`"`)))
			case "wait":
				age = time.Hour
			case "remove":
				r.wantedLog.Delete("h", false)
			case "forget":
				r.reportedLog.Delete("h", false)
			default:
				r.reportedLog.Put("h", []byte(`[]`))
			}
			if got, want := describeByFleet(fleetOf(t, all, wire.HiveQuery{})), r.describeByStatus("h"); !strings.HasPrefix(got, want) {
				rt.Fatalf("fleet has %s, status %s", got, want)
			}
		}
	})
}

// describeByFleet summarizes the status of the only hive in a declare.fleet reply.
func describeByFleet(f wire.Fleet) string {
	switch {
	case f.Hives == 0:
		return string(wire.HiveNotDeclared)
	case f.InSync == 1 && f.Crashing+f.DataAtRisk == 1:
		return fmt.Sprint("attention", f.Notices[0].Agents)
	case f.InSync == 1 && f.RunningUndeclared == 1:
		return wire.NoticeRunningUndeclared + fmt.Sprint(slices.DeleteFunc(f.Notices[0].Agents, func(name string) bool {
			return f.Notices[0].ByAgent[name] != "running but not declared"
		}))
	case f.InSync == 1 && f.Notices != nil:
		return fmt.Sprint(f.Notices[0].Why, f.Notices[0].Agents)
	case f.InSync == 1:
		return wire.HiveInSync
	case f.Worst[0].Code != "":
		return string(f.Worst[0].Code)
	case f.Worst[0].Error == "duplicate":
		return f.Worst[0].Why + f.Worst[0].Error
	}
	// Descriptions of a mismatch, which declare.status does not have, are omitted.
	errors := maps.Clone(f.Worst[0].ByAgent)
	maps.DeleteFunc(errors, func(name, text string) bool {
		return !slices.Contains(f.Worst[0].Agents, name) || strings.Contains(text, " should be ") || strings.Contains(text, "declar")
	})
	return fmt.Sprint(f.Worst[0].Why, f.Worst[0].Agents, errors)
}

// describeByStatus derives from declare.status the prefix that describeByFleet must return.
func (r *fixture) describeByStatus(hive string) string {
	s, err := r.statusOf(hive)
	var outOfSync, warned []string
	errors := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(s.Agents)) {
		a := s.Agents[name]
		if !a.InSync {
			outOfSync = append(outOfSync, name)
		}
		if a.Warning != "" {
			warned = append(warned, name)
		}
		if a.Error != "" {
			errors[name] = strings.TrimPrefix(a.Notice+"; "+a.Error, "; ")
		}
	}
	switch {
	case err != nil:
		return string(wire.AsError(err).Code)
	case s.InSync && s.Undeclared != nil:
		return fmt.Sprint(wire.NoticeRunningUndeclared, s.Undeclared)
	case s.InSync && s.NeedsAttention != nil:
		return fmt.Sprint("attention", s.NeedsAttention)
	case s.InSync && warned != nil:
		return fmt.Sprint(wire.NoticeWarning, warned)
	case s.InSync:
		return wire.HiveInSync
	case s.Stale:
		return "silent[]"
	case s.Problem != "":
		return wire.HiveOff + s.Problem
	}
	return fmt.Sprint(wire.HiveOff, outOfSync, errors)
}

func TestStatus_AdvisesToUpgradeAnOldHive(t *testing.T) {
	for name, c := range map[string]struct{ hive, agent, want string }{
		"an old runner":     {`"process":"p"`, `"error":"bad check"`, "upgrade this hive: its runner does not support check.strict; bad check"},
		"an old hook hive":  {`"process":"p"`, `"config_hash":"` + wire.Config(strictConfig).Hash() + `"`, ""},
		"a new hive":        {`"process":"p","features":["check.strict"]`, `"error":"exit 1"`, "exit 1"},
		"the first release": {`"process":""`, `"error":""`, "upgrade this hive: its release does not support configs"},
	} {
		r := newFixture()
		r.runCommand(t, "set a up "+strictConfig)
		r.reportedLog.Put("h", []byte(`{"wanted_revision":1,`+c.hive+`,"agents":{"a":{"state":"up",`+c.agent+`}}}`))
		s, err := r.statusOf("h")
		if err != nil || s.Agents["a"].Error != c.want || s.InSync != (c.want == "") || (s.Features != nil) != (name == "a new hive") {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
		if got := describeByFleet(fleetOf(t, r.newIndex(), wire.HiveQuery{})); got != r.describeByStatus("h") {
			t.Errorf("%s: fleet has %s", name, got)
		}
	}
}
