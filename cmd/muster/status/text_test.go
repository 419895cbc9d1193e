package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/runtime/spec"
)

func thousandOff() glance.Picture {
	now := time.Date(2026, 1, 1, 3, 0, 0, 0, time.UTC)
	hives := glance.Section{Title: "hives", Grade: spec.Wrong, AsOf: now, More: "list", Counts: []spec.Count{{State: "off", N: 1000, Grade: spec.Wrong}}}
	for i := range spec.FindingsMax {
		hives.Findings = append(hives.Findings, spec.Finding{
			Name: fmt.Sprint("h", i), State: "off", Grade: spec.Wrong, Since: now.Add(-time.Hour), Detail: "\x1b[2J" + strings.Repeat("満杯 full\n", 12), More: "show",
		})
	}
	return glance.Picture{At: now, Grade: spec.Wrong, Sections: []glance.Section{hives, {Title: "racks", Grade: spec.Well, AsOf: now}}}
}

func TestFit_AThousandOnOneScreen(t *testing.T) {
	for _, width := range []int{0, 24, 40, 80, 200} {
		got := fit(thousandOff(), screen.Screen{Width: width}, 24)
		left := fmt.Sprintf("and %d more: list", 1000-strings.Count(got, "off 60 min"))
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

func TestText_BlindIsNeitherRedNorGreen(t *testing.T) {
	const anyColour = "\x1b[3"
	p, s := thousandOff(), screen.Screen{Colour: true}
	if got := text(p, s, 1); !strings.Contains(got, anyColour) {
		t.Errorf("while it sees: %q", got)
	}
	p.Blind, p.Grade, p.At = &glance.Blind{Since: p.At, Why: "away"}, glance.Unknown, p.At.Add(5*time.Minute)
	for i := range p.Sections {
		p.Sections[i].Blind, p.Sections[i].Grade = p.Blind, p.Grade
	}
	if got := text(p, s, 1); strings.Contains(got, anyColour) || !strings.HasPrefix(got, "Blind since 03:00:00 UTC") || !strings.Contains(got, "1000 off (5 min ago)") {
		t.Errorf("blind: %q", got)
	}
}
