package status

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/runtime/spec"
)

// thousandOutOfSync returns a summary of 1,000 out-of-sync hives, whose details contain an escape
// sequence, wide characters and newlines.
func thousandOutOfSync() glance.Summary {
	now := time.Date(2026, 1, 1, 3, 0, 0, 0, time.UTC)
	hives := glance.Section{Title: "hives", Grade: spec.Faulty, AsOf: now, More: "list", Counts: []spec.Count{{State: "off", N: 1000, Grade: spec.Faulty}}}
	for i := range spec.FindingsMax {
		hives.Findings = append(hives.Findings, spec.Finding{
			Name: fmt.Sprint("h", i), State: "off", Grade: spec.Faulty, Since: now.Add(-time.Hour), Detail: fmt.Sprint("\x1b[2J", i) + strings.Repeat("満杯 full\n", 12), More: "show",
		})
	}
	return glance.Summary{At: now, Grade: spec.Faulty, Sections: []glance.Section{hives, {Title: "racks", Grade: spec.Healthy, AsOf: now}}}
}

func TestRenderToFit_ThousandFindingsFitOneScreen(t *testing.T) {
	for _, width := range []int{0, 24, 40, 80, 200} {
		got := renderToFit(thousandOutOfSync(), screen.Screen{Width: width}, 24)
		left := fmt.Sprintf("and %d more: list", 1000-strings.Count(got, "out of sync 60 min"))
		if strings.Count(got, "\n") > 24 || strings.Contains(got, "\x1b") || !strings.Contains(got, left) || !strings.Contains(got, "racks") {
			t.Errorf("%d columns:\n%s", width, got)
		}
		for line := range strings.SplitSeq(got, "\n") {
			if width > 0 && screen.Width(line) > width {
				t.Errorf("wider than %d: %q", width, line)
			}
		}
	}
}

func TestText_StaleSummaryIsNeitherRedNorGreen(t *testing.T) {
	const anyColour = "\x1b[3"
	p, s := thousandOutOfSync(), screen.Screen{Colour: true}
	if got := render(p, s, 1); !strings.Contains(got, anyColour) {
		t.Errorf("while it sees: %q", got)
	}
	p.Blind, p.Grade, p.At = &glance.Staleness{Since: p.At, Why: "away"}, glance.Unknown, p.At.Add(5*time.Minute)
	for i := range p.Sections {
		p.Sections[i].Blind, p.Sections[i].Grade = p.Blind, p.Grade
	}
	if got := render(p, s, 1); strings.Contains(got, anyColour) || !strings.HasPrefix(got, "Status unknown since 03:00:00 UTC") || !strings.Contains(got, "1000 out of sync (5 min ago)") {
		t.Errorf("stale summary: %q", got)
	}
}

func TestPrint_TranslatesOffOnlyInTables(t *testing.T) {
	var table, object strings.Builder
	if err := errors.Join(Command{}.print(&table, thousandOutOfSync()), Command{Output: "json"}.print(&object, thousandOutOfSync())); err != nil {
		t.Fatal(err)
	}
	if got := table.String(); strings.Count(got, "out of sync") != 1+maxFindings || strings.Contains(got, "off") {
		t.Errorf("table:\n%s", got)
	}
	if got := object.String(); strings.Count(got, `"state":"off"`) != 1+spec.FindingsMax || strings.Contains(got, "out of sync") {
		t.Errorf("JSON: %s", got)
	}
}

func TestText_EachCountHasItsOwnColour(t *testing.T) {
	p, s := thousandOutOfSync(), screen.Screen{Colour: true}
	p.Sections[0].Counts = append(p.Sections[0].Counts, spec.Count{State: "in sync", N: 7, Grade: spec.Healthy})
	if got := render(p, s, 1); !strings.Contains(got, s.Paint(screen.Bad, "1000 out of sync")+", "+s.Paint(screen.Good, "7 in sync")) {
		t.Errorf("%q", got)
	}
}

func TestText_ShowsEachFailureOnce(t *testing.T) {
	p := thousandOutOfSync()
	hives := &p.Sections[0]
	for i := range hives.Findings {
		hives.Findings[i].Parts = &[]spec.Part{{Agent: "api", Text: "no db"}, {Agent: "cron", Text: "no db"}}
	}
	hives.Findings[1].Parts = &[]spec.Part{{Agent: "api", Text: "disk full"}}
	hives.Findings[2].Since = p.At
	p.Sections[1] = glance.Section{Title: "apps", AsOf: p.At, Findings: []spec.Finding{{Name: "api", State: "down", Detail: "h0: no db", More: "show"}}}
	const want = `Hives need attention.

hives          1000 out of sync
  h0, h3, h4, h5, …  out of sync 60 min  api: see apps; cron: no db
  h1                 out of sync 60 min  api: disk full
  h2                 out of sync 0 s     api: see apps; cron: no db
  see: show
  and 994 more: list
apps           none
  api  down  h0: no db
  see: show
`
	if got := render(p, screen.Screen{}, maxFindings); got != want {
		t.Errorf("got:\n%s", got)
	}
}
