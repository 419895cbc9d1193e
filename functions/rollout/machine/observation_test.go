package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

func TestObserver_ConsidersOnlyTheRolloutsAgents(t *testing.T) {
	const up, minute = `"web":{"state":"up"}`, `"since":"2001-01-01T00:00:00Z"`
	p, _ := parse(`"agents":{"web":{"state":"up","config":{}}}`)
	now := time.Now()
	for name, c := range map[string]struct {
		declared, reported string
		behind             uint64
		age                time.Duration
		want               Observation
	}{
		"another agent is out of sync": {up + `,"db":{"state":"up"},"x":7`, up, 1, 0, Observation{Has: true, Condition: InSync, For: UnknownDuration}},
		"its clock is wrong":           {up, `"web":{"state":"up",` + minute + `}`, 0, time.Second, Observation{Has: true, Condition: InSync, For: 61 * second}},
		"an error":                     {up, `"web":{"state":"up","error":"x",` + minute + `}`, 0, 0, Observation{Has: true, Condition: OutOfSync, For: 60 * second}},
		"declared a moment ago":        {up, `"web":{"state":"paused",` + minute + `}`, 1, 0, Observation{Has: true, Condition: OutOfSync}},
		"another config":               {`"web":{"state":"up","config":{"a":1}}`, up, 0, 0, Observation{Condition: OutOfSync, For: UnknownDuration}},
		"a new agent":                  {``, ``, 0, 0, Observation{Condition: InSync, For: forever}},
		"stale":                        {up, up, 0, 31 * time.Second, Observation{Has: true, Condition: Silent, For: UnknownDuration}},
		"destroyed":                    {`"web":{"state":"destroyed"}`, up, 0, 0, Observation{Barred: Destroyed, Condition: OutOfSync, For: UnknownDuration}},
		"unreadable":                   {`"web":{"state":"sideways"}`, up, 0, 0, Observation{Barred: Unreadable, Condition: OutOfSync, For: UnknownDuration}},
	} {
		d, err := DecodeDeclared([]byte(`{"agents":{` + c.declared + `}}`))
		r, unread := DecodeReported(fmt.Appendf(nil, `{"wanted_revision":%d,"reported_at":"2001-01-01T00:01:00Z","agents":{%s}}`, 5-c.behind, c.reported))
		if err != nil || unread != nil {
			t.Fatal(name, "cannot be read")
		}
		s := p.Observer().Compare(&Stored[Declared]{Value: d, Revision: 5, Time: now}, &Stored[Reported]{Value: r, Revision: 1, Time: now.Add(-c.age)}, now)
		if got := (Observation{Has: s.Has, Barred: s.Barred, Condition: s.Condition, For: s.For}); got != c.want {
			t.Errorf("%s: %+v; want %+v", name, got, c.want)
		}
	}
}

func TestObserver_FindsItsAgentsAmongOthersOfAnySize(t *testing.T) {
	const up = `{"state":"up"}`
	p, _ := parse(`"agents":{"b":` + up + `,"c":` + up + `,"d":` + up + `}`)
	long, now := strings.Repeat("b", 1000), time.Now()
	d, _ := DecodeDeclared(fmt.Appendf(nil, `{"agents":{"e":%s,"d":%[1]s,"b":%[1]s,"a":%[1]s}}`, up))
	r, _ := DecodeReported(fmt.Appendf(nil, `{"agents":{"d":{"state":"up","error":%q},%[1]q:{"config_hash":%[1]q},"":{},"b":%s}}`, long, up))
	s := p.Observer().Compare(&Stored[Declared]{Value: d, Revision: 1}, &Stored[Reported]{Value: r, Revision: 1, Time: now}, now)
	if s.Has || s.Barred != "" || s.Condition != OutOfSync || s.problem() != ("d: " + long)[:maxErrorLen] {
		t.Errorf("%+v", s)
	}
}

func TestHiveOfTenAgents_IsKeptInFewBytes(t *testing.T) {
	var agents []string
	for i := range 10 {
		agents = append(agents, fmt.Sprintf(`"agent-%d":{"state":"up","config":{"n":%[1]d},"config_hash":"0123abcd","since":"2001-01-01T00:00:00Z"}`, i))
	}
	both := []byte(`{"reported_at":"2001-01-09T00:00:00Z","agents":{` + strings.Join(agents, ",") + `}}`)
	d, _ := DecodeDeclared(both)
	r, _ := DecodeReported(both)
	if d.agents == "" || r.agents == "" || len(d.agents)+len(r.agents) > 540 {
		t.Errorf("its declaration takes %d bytes, its report %d", len(d.agents), len(r.agents))
	}
}

func TestHealth_CountsFromTheReportOfTheChange(t *testing.T) {
	p, _ := parse(`"healthy_for":"2s"`)
	pass := Pass{Record: Begin("id", p, 1, second), Hives: []Hive{{At: 2, Made: 2, Phase: Changed, Counts: true, Unwell: true}}}
	for n := Millis(1); n <= 7; n++ {
		pass.Now, pass.Sights = n*second, []Observation{{Revision: 2, Has: true, Condition: InSync, For: 3600 * second, Follows: 1 + uint64(n/5)}}
		if pass.Advance(nil); pass.Ended() != (n == 7) {
			t.Fatalf("it is %s at second %d; the report came at second 5", pass.State, n)
		}
	}
}

func TestRecordFromABackup_FindsWhatWasChangedSince(t *testing.T) {
	p, _ := parse(`"healthy_for":"1s"`)
	s := simulation{newWorld(3, p), make([]string, 3)}
	backup := s.clone()
	s.run(3 * second)
	s.Record, s.hives = backup.Record, backup.hives
	s.RollBack()
	if s.run(10 * second); s.show() != "bb. returned step=1" {
		t.Error(s.show())
	}
}

func TestStatus_KeepsTheErrorOfAHiveThatFailsBetweenTwoCrashes(t *testing.T) {
	p, _ := parse(`"healthy_for":"2s","deadline":"3s"`)
	pass := Pass{Record: Begin("id", p, 1, 0), Hives: []Hive{{Name: "h1", Phase: Changed, Counts: true}}}
	for pass.Sights = []Observation{{Has: true, Condition: OutOfSync, Agent: "web", Error: "no\nport"}}; pass.Moving(); pass.Now += second {
		pass.Advance(nil)
		pass.Sights[0] = Observation{Has: true, Condition: InSync}
	}
	if got := pass.Status("").Worst[0]; got != (wire.RolloutHive{Hive: "h1", Why: "failed", Error: "web: no port"}) {
		t.Errorf("%+v", got)
	}
}

func TestStatus_OmitsAnErrorFromBeforeTheChange(t *testing.T) {
	p, _ := parse(``)
	pass := Pass{Record: Begin("id", p, 1, 0), Hives: []Hive{{Name: "h1", At: 2, Made: 2, Phase: Changed, Counts: true}}}
	pass.Sights = []Observation{{Revision: 2, Follows: 1, Has: true, Condition: OutOfSync, Agent: "web", Error: "of the last version"}}
	if pass.Advance(nil); pass.Status("").Worst[0].Error != "the hive has not applied its latest declaration" {
		t.Errorf("%+v", pass.Status("").Worst)
	}
}

func TestHealth_NeedsAPassedCheckAfterHealthyFor(t *testing.T) {
	p, _ := parse(`"healthy_for":"9s","deadline":"10s"`)
	for _, c := range []struct {
		confirmed Millis // when a check passes again; until then reports repeat the one of second 1
		want      wire.RolloutStage
	}{{25 * second, wire.RolloutDone}, {35 * second, wire.RolloutHalted}} {
		pass := Pass{Record: Begin("id", p, 1, 0), Hives: []Hive{{Phase: Changed, Counts: true, Unwell: true, At: 2, Made: 2}}}
		for pass.Now = second; pass.Moving(); pass.Now += second {
			pass.Sights = []Observation{{Revision: 2, Follows: 2, Has: true, Condition: InSync, For: pass.Now}}
			if pass.Now < c.confirmed {
				pass.Sights[0].CheckAge = pass.Now - second
			}
			pass.Advance(nil)
		}
		if pass.State != c.want || pass.Now < 25*second {
			t.Errorf("confirmed at %s: %s at %s, want %s", c.confirmed, pass.State, pass.Now, c.want)
		}
	}
}

// Rollouts apply the same rule as declare.status.
func TestObserver_AgreesWithStatus(t *testing.T) {
	p, _ := parse(``)
	now := time.Now()
	for _, c := range []struct{ declared, report, want string }{
		{`{"state":"up"}`, `"wanted_revision":5,"problem":"disk full"`, "web: disk full"},
		{`{"state":"up","replaces":4}`, `"wanted_revision":3`, "the hive has not applied its latest declaration"},
	} {
		d, _ := DecodeDeclared([]byte(`{"agents":{"web":` + c.declared + `}}`))
		r, _ := DecodeReported([]byte(`{` + c.report + `,"agents":{"web":{"state":"up"}}}`))
		s := p.Observer().Compare(&Stored[Declared]{Value: d, Revision: 5, Time: now}, &Stored[Reported]{Value: r, Revision: 1, Time: now}, now)
		if s.Condition != OutOfSync || s.problem() != c.want {
			t.Errorf("%s: %+v", c.report, s)
		}
	}
}

func TestSteps_AnIdleHiveDoesNotFillOne(t *testing.T) {
	p, _ := parse(`"steps":["1","100%"]`)
	pass := Pass{Record: Begin("id", p, 2, 0), Hives: []Hive{{Phase: Changed, Counts: true}, {}}}
	pass.Sights = []Observation{{Has: true, Idle: true, Condition: InSync, For: forever}, {Condition: InSync, For: forever}}
	if pass.Advance(nil); pass.Step != 0 || pass.Hives[1].Phase != Selected {
		t.Errorf("the running hive should be the first step: %+v", pass)
	}
}

// h1 has broken by itself since its change, and h2 has never been healthy with it.
func TestInherit_TheSlotStaysWithTheHiveThatWasStopped(t *testing.T) {
	p, _ := parse(``)
	earlier := Record{Tally: Tally{Seen: true}}
	listed := earlier.LeftUnhealthy(nil, []Hive{
		{Name: "h1", Phase: Changed, Counts: true, Unwell: true}, {Name: "h2", Phase: Changed, Counts: true, Unwell: true, Slot: true},
	})
	for _, h2Down := range []Millis{0, 3 * second} {
		pass := Pass{Record: Begin("id", p, 2, 0), Hives: []Hive{{Name: "h1"}, {Name: "h2"}}}
		Inherit(pass.Hives, listed)
		pass.Sights = []Observation{{Condition: OutOfSync, downFor: 16 * second}, {Condition: OutOfSync, downFor: h2Down}}
		if pass.Advance(nil); pass.Hives[0].Phase != Waiting || pass.Hives[1].Phase != Selected {
			t.Errorf("h2 is down for %s: %+v", h2Down, pass.Hives)
		}
	}
}

func TestInherit_AHiveThatWasSetOfflineGivesItsSlotBack(t *testing.T) {
	p, _ := parse(``)
	pass := Pass{Record: Begin("id", p, 2, 0), Hives: []Hive{{Name: "h1"}, {Name: "h2"}}}
	Inherit(pass.Hives, []string{"h1", "h1"})
	pass.Sights = []Observation{{Condition: Silent, Idle: true}, {Condition: InSync, For: forever}}
	if pass.Advance(nil); pass.Hives[0].Phase != Waiting || pass.Hives[1].Phase != Selected {
		t.Errorf("%+v", pass.Hives)
	}
}
