package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// table holds the benchmark results for one setup. It has a row for each system and a column for
// each workload.
type table struct {
	title     string
	systems   []system
	workloads []workload
	results   map[cell]*result
}

type cell struct{ system, workload string }

// result holds a cell's measurements.
type result struct {
	values []float64 // one per benchmark round: in the unit of the workload
	failed bool      // true if any round failed
}

func (t *table) add(c cell, value float64, err error) {
	r := t.results[c]
	if r == nil {
		r = &result{}
		t.results[c] = r
	}
	r.values = append(r.values, value)
	r.failed = r.failed || err != nil
}

// failed reports whether any measurement failed.
func (t *table) failed() bool {
	for _, r := range t.results {
		if r.failed {
			return true
		}
	}
	return false
}

// markdown renders the table. The first system is the baseline for ratios.
func (t *table) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |", t.title)
	for _, w := range t.workloads {
		fmt.Fprintf(&b, " %s |", w.name)
	}
	fmt.Fprintf(&b, "\n| --- |%s\n", strings.Repeat(" ---: |", len(t.workloads)))
	for _, s := range t.systems {
		fmt.Fprintf(&b, "| %s |", s.name)
		for _, w := range t.workloads {
			fmt.Fprintf(&b, " %s |", t.formatCell(cell{s.name, w.name}, cell{t.systems[0].name, w.name}))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// formatCell returns the median of c, followed by its ratio to the median of base if base is
// another cell with a nonzero result. It returns a dash if c was not measured, and "failed" if any
// round of c failed.
func (t *table) formatCell(c, base cell) string {
	r, baseline := t.results[c], t.results[base]
	switch {
	case r == nil:
		return "–"
	case r.failed:
		return "failed"
	case c == base || baseline == nil || baseline.failed || median(baseline.values) == 0:
		return formatNumber(median(r.values))
	}
	return fmt.Sprintf("%s (%.2f)", formatNumber(median(r.values)), median(r.values)/median(baseline.values))
}

func median[N float64 | time.Duration](values []N) N {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// formatNumber rounds x and formats it with commas, as in 12,345. A number below 10 gets two
// decimals.
func formatNumber(x float64) string {
	if x < 10 {
		return strconv.FormatFloat(x, 'f', 2, 64)
	}
	s := strconv.FormatFloat(x, 'f', 0, 64)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
