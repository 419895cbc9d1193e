package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// table holds what was measured with the stores in one place.
type table struct {
	title   string
	systems []system
	results map[cell]*result
}

type cell struct{ system, line string }

// result is a figure of each round.
type result struct {
	figures []float64
	failed  bool // in any of them
}

func (t *table) add(c cell, figure float64, err error) {
	r := t.results[c]
	if r == nil {
		r = &result{}
		t.results[c] = r
	}
	r.figures = append(r.figures, figure)
	r.failed = r.failed || err != nil
}

func (t *table) failed() bool {
	for _, r := range t.results {
		if r.failed {
			return true
		}
	}
	return false
}

// markdown shows the figures of each system, and behind them how they compare with the first one's.
func (t *table) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |", t.title)
	for _, l := range lines {
		fmt.Fprintf(&b, " %s |", l.name)
	}
	fmt.Fprintf(&b, "\n| --- |%s\n", strings.Repeat(" ---: |", len(lines)))
	for _, s := range t.systems {
		fmt.Fprintf(&b, "| %s |", s.name)
		for _, l := range lines {
			fmt.Fprintf(&b, " %s |", t.figure(cell{s.name, l.name}, cell{t.systems[0].name, l.name}))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (t *table) figure(c, base cell) string {
	r, first := t.results[c], t.results[base]
	switch {
	case r == nil:
		return "–"
	case r.failed:
		return "failed"
	case c == base || first == nil || first.failed || median(first.figures) == 0:
		return thousands(median(r.figures))
	}
	return fmt.Sprintf("%s (%.2f)", thousands(median(r.figures)), median(r.figures)/median(first.figures))
}

func median[N float64 | time.Duration](of []N) N {
	sorted := slices.Sorted(slices.Values(of))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// thousands writes a number with commas, as in 12,345.
func thousands(x float64) string {
	s := strconv.FormatFloat(x, 'f', 0, 64)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
