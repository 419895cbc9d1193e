package board

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/cmd/muster/glance"
	"muster/internal/network"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// summaryWithText returns a summary with one count and one finding, all of whose strings are text.
func summaryWithText(text string) glance.Summary {
	return glance.Summary{At: time.Now(), Grade: spec.Faulty, Sections: []glance.Section{{
		Title: "hives", Grade: spec.Faulty, AsOf: time.Now(), Counts: []spec.Count{{State: text, N: 1, Grade: spec.Faulty}},
		Findings: []spec.Finding{{Name: text, State: text, Grade: spec.Faulty, Detail: text, More: text}},
	}}}
}

func TestOverviewEvents_EscapeTextAndSendContentOnlyAfterAChange(t *testing.T) {
	const text = "<script>\r\n\nevent: ages\n"
	var changed, same strings.Builder
	if err := writeOverviewEvents(&changed, frame{}, summaryWithText("other"), summaryWithText(text)); err != nil {
		t.Fatal(err)
	}
	if got := changed.String(); strings.Count(got, "\n") != 6 || strings.Contains(got, "<script") || !strings.Contains(got, "&lt;script&gt;") {
		t.Errorf("want two events, with the text escaped:\n%s", got)
	}
	if err := writeOverviewEvents(&same, frame{}, summaryWithText(text), summaryWithText(text)); err != nil || !strings.HasPrefix(same.String(), "event: ages") || same.Len() > 150 {
		t.Errorf("when only time has passed: %s, %v", &same, err)
	}
}

func TestContent_ShowsOffAsOutOfSync(t *testing.T) {
	p := summaryWithText("h1")
	p.Sections[0].Counts[0].State, p.Sections[0].Findings[0].State = "off", "off"
	var out strings.Builder
	if err := writeOverviewEvents(&out, frame{}, glance.Summary{}, p); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"hives: <b>1 out of sync</b>", "<b>1</b> out of sync", "<mark>out of sync</mark>"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &out)
		}
	}
}

func TestViewers_SharePollsUpToALimit(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var polls atomic.Int64
		client := http.Client{Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext:       network.Dial,
		}}
		b, err := Listen("127.0.0.1:0", func(context.Context) glance.Summary { polls.Add(1); return summaryWithText("off") })
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		for i := range maxViewers + 1 {
			r, err := client.Get(b.URL + "/events")
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
			if (r.StatusCode == http.StatusOK) != (i < maxViewers) {
				t.Fatalf("viewer %d: %s", i+1, r.Status)
			}
		}
		const periods = 3
		time.Sleep(periods*glance.PollInterval + time.Millisecond)
		if n := polls.Load(); n != 1+periods {
			t.Errorf("%d polls in %d periods, want one at the start and one per period", n, periods)
		}
	})
}
