// Package cron parses schedules and computes their ticks. It reads no clock.
//
// A library matches the five fields against the calendar. This package adds time zones, because it
// follows Vixie cron when a zone's offset changes:
//
//   - A fixed time that the change skips fires once, at the end of the gap.
//   - A fixed time that occurs twice fires the first time.
//   - A schedule whose minute or hour begins with "*" follows real time: it fires whenever the
//     zone's clock shows a matching time.
package cron

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // for hosts without zoneinfo
	"unicode"

	calendar "github.com/netresearch/go-cron"
)

const (
	maxLength = 512
	// horizonYears bounds the search for a tick. The rarest day, 29 February, recurs within 8 years.
	horizonYears = 9
	examples     = `write five fields and an optional zone, such as "30 2 * * * Europe/Berlin", or an interval, such as "every 5m"`
)

// A Schedule is a series of ticks. The zero Schedule has none.
type Schedule struct {
	interval time.Duration

	fields calendar.Schedule // matches wall clock times, which are passed to it as UTC
	zone   *time.Location
	fixed  bool // neither the minute nor the hour is a wildcard
}

// Parse parses a schedule in one of these forms:
//
//	30 2 * * *                         minute, hour, day of month, month and day of week, in UTC
//	30 2 * * * Europe/Berlin           the same in an IANA zone
//	CRON_TZ=Europe/Berlin 30 2 * * *
//	every 5m                           each multiple of the interval since the Unix epoch
//	@every 5m
//
// It refuses a schedule that never fires.
func Parse(text string) (Schedule, error) {
	if len(text) > maxLength {
		return Schedule{}, fmt.Errorf("a schedule has at most %d bytes, and this one has %d", maxLength, len(text))
	}
	parse, words := parseFields, strings.Fields(text)
	if len(words) > 0 && (words[0] == "every" || words[0] == "@every") {
		parse, words = parseInterval, words[1:]
	}
	s, err := parse(words)
	if err != nil {
		return Schedule{}, fmt.Errorf("schedule %q: %w", text, err)
	}
	return s, nil
}

func parseInterval(words []string) (Schedule, error) {
	interval, err := time.ParseDuration(strings.Join(words, " "))
	if err != nil {
		return Schedule{}, errors.New(`write one interval in h, m and s, without a zone, such as "every 1h30m"`)
	}
	if interval < time.Second {
		return Schedule{}, errors.New("the interval must be at least 1s")
	}
	return Schedule{interval: interval}, nil
}

func parseFields(words []string) (Schedule, error) {
	zoneName := "UTC"
	switch {
	case len(words) > 0 && strings.HasPrefix(words[0], "CRON_TZ="):
		zoneName, words = strings.TrimPrefix(words[0], "CRON_TZ="), words[1:]
	case len(words) == 6 && !isWeekdayField(words[5]):
		zoneName, words = words[5], words[:5]
	case len(words) == 6:
		return Schedule{}, errors.New(`it has six fields, but there is no field for seconds or years; write five, or an interval such as "every 30s"`)
	}
	// The library has a syntax for zones too, which must stay unused.
	if len(words) != 5 || strings.Contains(words[0], "=") {
		return Schedule{}, errors.New(examples)
	}
	zone, err := loadZone(zoneName)
	if err != nil {
		return Schedule{}, err
	}
	fields, err := parseCalendar(strings.Join(words, " "))
	if err != nil {
		return Schedule{}, fmt.Errorf("%w; the fields are minute, hour, day of month, month and day of week", err)
	}
	s := Schedule{fields: fields, zone: zone, fixed: !strings.ContainsAny(words[0][:1]+words[1][:1], "*?")}
	// Any date under the zones' current rules would do, because the calendar repeats.
	if s.Next(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return Schedule{}, errors.New("it never fires; check that the month has that day")
	}
	return s, nil
}

func parseCalendar(fields string) (calendar.Schedule, error) {
	// With DowOrDom, either day field may match if both are restricted, as in POSIX.
	return calendar.MustNewParser(calendar.Minute | calendar.Hour | calendar.Dom | calendar.Month | calendar.Dow | calendar.DowOrDom).Parse(fields)
}

// isWeekdayField reports whether a sixth word is meant as a field, and not as a zone.
func isWeekdayField(word string) bool {
	_, err := parseCalendar("* * * * " + word)
	return err == nil || !unicode.IsLetter(rune(word[0]))
}

func loadZone(name string) (*time.Location, error) {
	if name == "Local" || name == "localtime" {
		return nil, fmt.Errorf("the zone %s differs between hosts; name an IANA zone, such as Europe/Berlin", name)
	}
	// IANA's names begin with a capital. Other files in a host's zoneinfo are not on every host.
	if name != "" && unicode.IsUpper(rune(name[0])) {
		if zone, err := time.LoadLocation(name); err == nil {
			return zone, nil
		}
	}
	return nil, fmt.Errorf("unknown time zone %q; name an IANA zone, such as Europe/Berlin", name)
}

// Next returns the first tick strictly after a time, in UTC. It returns the zero time if there is
// none, as for the zero Schedule.
func (s Schedule) Next(after time.Time) time.Time {
	after = after.UTC()
	switch {
	case s.interval > 0:
		// Truncate counts from the year 1, so shift by the epoch's distance from such a multiple.
		epoch := time.Unix(0, 0)
		shift := epoch.Sub(epoch.Truncate(s.interval))
		return after.Add(-shift).Truncate(s.interval).Add(shift).Add(s.interval)
	case s.fields == nil:
		return time.Time{}
	}
	// Each pass searches one period in which the zone's offset is constant.
	limit := after.AddDate(horizonYears, 0, 0)
	for from := after.Add(1); from.Before(limit); {
		start, end := s.period(from)
		offset := s.offset(from)
		wall := from.Add(offset)
		if s.fixed && !start.IsZero() {
			// Resume where the previous period's clock stopped. That omits repeated times, and at
			// the period's first instant it includes skipped ones.
			if stopped := start.Add(s.offset(start.Add(-1))); stopped.After(wall) || from.Equal(start) {
				wall = stopped
			}
		}
		// The library searches five years, which is longer than a period.
		if match := s.fields.Next(wall.Add(-1)); !match.IsZero() {
			if tick := match.Add(-offset); tick.Before(from) {
				return from
			} else if tick.Before(end) {
				return tick
			}
		}
		from = end
	}
	return time.Time{}
}

// period returns the bounds of a span around t in which the zone's offset is constant. It ends
// within four years of t. start is zero if the zone had no other offset before.
func (s Schedule) period(t time.Time) (start, end time.Time) {
	start, end = t.In(s.zone).ZoneBounds()
	if limit := t.AddDate(4, 0, 0); end.IsZero() || end.After(limit) {
		end = limit
	} else if !end.After(t) {
		// For zones given by a rule, ZoneBounds ends a leap year one day early.
		end = end.Add(24 * time.Hour)
	}
	return start.UTC(), end.UTC()
}

func (s Schedule) offset(t time.Time) time.Duration {
	_, seconds := t.In(s.zone).Zone()
	return time.Duration(seconds) * time.Second
}
