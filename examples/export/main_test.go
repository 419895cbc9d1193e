package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"muster/fn/fntest"
)

const day = 24 * time.Hour

// nights returns a runner that starts at noon of a date, and the times at which the job has begun. The
// job takes two minutes, and then returns what *result holds.
func nights(t *testing.T, date string, result *error) (*fntest.Runner[export], *[]string) {
	r, began := fntest.New(t, function()), new([]string)
	var err error
	if r.Now, err = time.Parse(time.DateTime, date+" 12:00:00"); err != nil {
		t.Fatal(err)
	}
	run = func(ctx context.Context) error {
		*began = append(*began, r.Now.Format("01-02 15:04"))
		select {
		case <-time.After(2 * time.Minute):
			return *result
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return r, began
}

func TestAFailedNightAndAnOutageDoNotEndTheSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var result error
		r, began := nights(t, "2030-01-01", &result)
		failures := 0
		r.OnDeadLetter = func(error) { failures++ }
		lastSuccess := func(want string) {
			t.Helper()
			if e, _ := r.Record("nightly"); e.Began.Format("01-02 15:04") != want {
				t.Errorf("at %v, the last success is from %v, want %s", r.Now, e.Began, want)
			}
		}
		r.Advance(day)
		lastSuccess("01-02 01:30")
		result = errors.New("the database is down")
		r.Advance(day)
		lastSuccess("01-02 01:30")
		result = nil
		r.Outage(3 * day)
		lastSuccess("01-06 12:00")
		r.Advance(day)
		lastSuccess("01-07 01:30")
		if want := []string{"01-02 01:30", "01-03 01:30", "01-06 12:00", "01-07 01:30"}; !slices.Equal(*began, want) || failures != 1 {
			t.Errorf("the job began at %q, want %q; %d failed", *began, want, failures)
		}
	})
}

// In Berlin, 02:30 does not occur on 31 March 2030, and occurs twice on 27 October. The times are in UTC.
func TestItRunsOnceWhenTheClocksChange(t *testing.T) {
	for date, want := range map[string][]string{
		"2030-03-29": {"03-30 01:30", "03-31 01:00", "04-01 00:30"},
		"2030-10-25": {"10-26 00:30", "10-27 00:30", "10-28 01:30"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, began := nights(t, date, new(error))
			if r.Advance(3 * day); !slices.Equal(*began, want) {
				t.Errorf("the job began at %q, want %q", *began, want)
			}
		})
	}
}

func TestItIsShort(t *testing.T) {
	source, err := os.ReadFile("main.go")
	if lines := bytes.Count(source, []byte("\n")); err != nil || lines > 30 {
		t.Errorf("main.go has %d lines, and may have 30: %v", lines, err)
	}
}
