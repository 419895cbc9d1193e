package server

import (
	"testing"
	"time"
)

func TestAhead_EstimatesClockSkew(t *testing.T) {
	t.Parallel()
	began := time.Unix(1000, 0)
	ended := began.Add(20 * time.Millisecond)
	for name, c := range map[string]struct {
		server time.Time
		want   time.Duration
	}{
		"no timestamp":           {time.Time{}, 0},
		"no skew":                {began.Add(15 * time.Millisecond), 0},
		"at the request's start": {began, 0},
		"ahead":                  {began.Add(time.Minute), time.Minute - 10*time.Millisecond},
		"behind":                 {began.Add(-time.Minute), -time.Minute - 10*time.Millisecond},
	} {
		if got := Ahead(began, ended, c.server); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
