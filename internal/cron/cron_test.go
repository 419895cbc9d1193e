package cron

import (
	"strings"
	"testing"
	"time"

	"muster/internal/testing/tier"
)

func mustParse(t *testing.T, text string) Schedule {
	t.Helper()
	s, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func instant(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func TestNext(t *testing.T) {
	// times holds a start, and then consecutive ticks.
	for _, c := range []struct{ name, schedule, times string }{
		{"UTC by default", "30 2 * * *", "2026-01-01T02:29:59.999999999Z 2026-01-01T02:30:00Z 2026-01-02T02:30:00Z"},
		{"prefix", "CRON_TZ=Asia/Kolkata 0 9 * * MON-FRI", "2026-01-02T09:00:00+05:30 2026-01-05T09:00:00+05:30"},
		{"either day field", "0 0 13 * fri", "2026-01-08T00:00:00Z 2026-01-09T00:00:00Z 2026-01-13T00:00:00Z"},
		{"Sunday as 7", "0 0 * * 6-7", "2026-01-01T00:00:00Z 2026-01-03T00:00:00Z 2026-01-04T00:00:00Z 2026-01-10T00:00:00Z"},
		{"eight years between leap days", "0 0 29 2 *", "2096-02-29T00:00:00Z 2104-02-29T00:00:00Z"},
		{"end of a leap year", "0 12 * * * Europe/Berlin", "2040-12-30T12:00:00+01:00 2040-12-31T12:00:00+01:00 2041-01-01T12:00:00+01:00"},
		{"interval", "every 5m", "2026-01-01T10:03:07+01:00 2026-01-01T09:05:00Z 2026-01-01T09:10:00Z"},
		{"interval from the epoch", "@every 168h", "1969-12-30T00:00:00Z 1970-01-01T00:00:00Z 1970-01-08T00:00:00Z"},
		{"odd interval", "every 7s", "1970-01-01T00:01:00Z 1970-01-01T00:01:03Z"},

		{"skipped", "30 2 * * * Europe/Berlin", "2026-03-28T02:30:00+01:00 2026-03-29T03:00:00+02:00 2026-03-30T02:30:00+02:00"},
		{"several skipped", "0,30 2,3 * * * Europe/Berlin", "2026-03-29T01:00:00+01:00 2026-03-29T03:00:00+02:00 2026-03-29T03:30:00+02:00"},
		{"repeated", "30 2 * * * Europe/Berlin", "2026-10-25T00:00:00+02:00 2026-10-25T02:30:00+02:00 2026-10-26T02:30:00+01:00"},
		{"start in the repeated hour", "30 2 * * * Europe/Berlin", "2026-10-25T02:10:00+01:00 2026-10-26T02:30:00+01:00"},
		{"wildcard in spring", "30 * * * * Europe/Berlin", "2026-03-29T01:30:00+01:00 2026-03-29T03:30:00+02:00"},
		{"wildcard in autumn", "30 * * * * Europe/Berlin", "2026-10-25T02:00:00+02:00 2026-10-25T02:30:00+02:00 2026-10-25T02:30:00+01:00 2026-10-25T03:30:00+01:00"},
		{"wildcard minute", "*/30 2 * * * Europe/Berlin", "2026-10-25T02:00:00+02:00 2026-10-25T02:30:00+02:00 2026-10-25T02:00:00+01:00"},
		{"half an hour skipped", "15 2 * * * Australia/Lord_Howe", "2026-10-03T02:15:00+10:30 2026-10-04T02:30:00+11:00 2026-10-05T02:15:00+11:00"},
		{"half an hour repeated", "45 1 * * * Australia/Lord_Howe", "2026-04-05T00:00:00+11:00 2026-04-05T01:45:00+11:00 2026-04-06T01:45:00+10:30"},
		{"midnight skipped", "0 0 * * * America/Havana", "2024-03-09T00:00:00-05:00 2024-03-10T01:00:00-04:00 2024-03-11T00:00:00-04:00"},
		{"midnight repeated", "0 0 * * * America/Havana", "2024-11-02T00:00:00-04:00 2024-11-03T00:00:00-04:00 2024-11-04T00:00:00-05:00"},
		{"back into Saturday", "30 23 * * sat America/Santiago", "2024-04-06T12:00:00-03:00 2024-04-06T23:30:00-03:00 2024-04-13T23:30:00-04:00"},
		{"a day skipped", "0 12 * * * Pacific/Apia", "2011-12-29T12:00:00-10:00 2011-12-31T00:00:00+14:00 2011-12-31T12:00:00+14:00"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, times := mustParse(t, c.schedule), strings.Fields(c.times)
			for i, want := range times[1:] {
				if got := s.Next(instant(t, times[i])); !got.Equal(instant(t, want)) || got.Location() != time.UTC {
					t.Errorf("Next(%s) = %s, want %s in UTC", times[i], got, want)
				}
			}
		})
	}
}

// The model is a daemon that wakes every quarter of an hour and remembers the latest wall clock time.
func TestNext_AgreesWithADaemon(t *testing.T) {
	tier.Slow(t)
	const step = 15 * time.Minute
	for _, zone := range []string{"Europe/Berlin", "Australia/Lord_Howe", "America/Santiago", "Africa/Casablanca"} {
		for _, fields := range []string{"15,45 0-2,23 * * *", "0 2 * * 0", "45 * * * *", "0 */2 * * *"} {
			s := mustParse(t, fields+" "+zone)
			matches := func(from, to time.Time) bool { return !s.fields.Next(from).After(to) }
			now := instant(t, "2040-01-01T00:00:00Z")
			latest, next := now.Add(s.offset(now)), s.Next(now)
			for range 370 * 24 * 4 {
				now = now.Add(step)
				wall := now.Add(s.offset(now))
				if !s.fixed {
					latest = wall.Add(-step)
				}
				if fires := matches(latest, wall); fires != next.Equal(now) {
					t.Fatalf("%s %s: at %s the daemon fires: %t, but the next tick is %s", fields, zone, now, fires, next)
				} else if fires {
					next = s.Next(now)
				}
				if wall.After(latest) {
					latest = wall
				}
			}
		}
	}
}

var refused = map[string]string{
	"":                          "five fields",
	"* * * *":                   "five fields",
	"@daily":                    "five fields",
	"TZ=UTC * * * *":            "five fields",
	"CRON_TZ=UTC 0 0 * * * UTC": "five fields",
	"0 30 2 * * *":              "six fields",
	"0 30 2 * * MON-FRI":        "six fields",
	"30 2 * * * 2027":           "six fields",
	"60 * * * *":                "60",
	"*/0 * * * *":               "step",
	"0 0 30 2 *":                "never fires",
	"0 0 31 4,6 * Asia/Tokyo":   "never fires",
	"0 0 * * * Local":           "differs between hosts",
	"CRON_TZ=Local 0 0 * * *":   "differs between hosts",
	"CRON_TZ= 0 0 * * *":        "unknown time zone",
	"0 0 * * * Europe/Atlantis": `unknown time zone "Europe/Atlantis"`,
	"0 0 * * * posixrules":      "unknown time zone",
	"every":                     "one interval",
	"every 1d":                  "one interval",
	"every 5m UTC":              "without a zone",
	"every 999ms":               "at least 1s",
	"every -5m":                 "at least 1s",
	strings.Repeat("1,", 300):   "at most 512 bytes",
}

func TestParse_Refuses(t *testing.T) {
	for text, want := range refused {
		if s, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) || !s.Next(time.Unix(0, 0)).IsZero() {
			t.Errorf("Parse(%q): %v, want an error with %q and no ticks", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range refused {
		f.Add(text, uint32(0))
	}
	for _, text := range []string{"30 2 * * * Europe/Berlin", "CRON_TZ=Asia/Tokyo */5 1-3 1,15 jan mon", "@every 1h1s"} {
		f.Add(text, uint32(1800000000))
	}
	f.Fuzz(func(t *testing.T, text string, seconds uint32) {
		s, err := Parse(text)
		if err != nil {
			return
		}
		after := time.Unix(int64(seconds), 0)
		next := s.Next(after)
		if !next.After(after) || !s.Next(next.Add(-1)).Equal(next) {
			t.Errorf("%q: Next(%s) = %s, and just before that Next is %s", text, after, next, s.Next(next.Add(-1)))
		}
	})
}
