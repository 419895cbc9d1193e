package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
)

// This file stores the results of the command backlog, and renders them as a table and a plot.

// backlogRow identifies measurements that differ only in their depth.
type backlogRow struct {
	Kind        string  `json:"kind"`
	Nodes       int     `json:"nodes"`
	DelayMillis float64 `json:"delay_ms"`
}

func (r backlogRow) String() string {
	return fmt.Sprintf("%s-%dn-%gms", r.Kind, r.Nodes, r.DelayMillis)
}

// servers describes the row's nodes.
func (r backlogRow) servers() string {
	text := fmt.Sprintf("%d nodes", r.Nodes)
	if r.Nodes == 1 {
		text = "1 node"
	}
	if r.DelayMillis > 0 {
		text += fmt.Sprintf(", sync + %g ms", r.DelayMillis)
	}
	return text
}

// drain is the observed part of a backlog's draining.
type drain struct {
	Peak     int     `json:"peak"` // items that were acknowledged and unfinished at the start
	Finished int     `json:"finished"`
	Seconds  float64 `json:"seconds"`
}

func (d drain) rate() float64 {
	if d.Seconds == 0 {
		return 0
	}
	return float64(d.Finished) / d.Seconds
}

// backlogCell is one measurement, and one line of the data file.
type backlogCell struct {
	backlogRow
	Depth int `json:"depth"` // as requested
	drain
	Error string `json:"error,omitempty"`
}

func compareCells(a, b backlogCell) int {
	return cmp.Or(
		cmp.Compare(a.DelayMillis, b.DelayMillis),
		cmp.Compare(a.Nodes, b.Nodes),
		cmp.Compare(kindIndex(a.Kind), kindIndex(b.Kind)),
		cmp.Compare(a.Depth, b.Depth),
	)
}

// backlogResults holds the latest measurement of each cell, in order.
type backlogResults struct {
	file  string // "" if the results are not saved
	cells []backlogCell
}

func loadResults(file string) (*backlogResults, error) {
	r := &backlogResults{file: file}
	return r, r.load()
}

func (r *backlogResults) load() error {
	data, err := os.ReadFile(r.file)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	for line := range bytes.Lines(data) {
		var cell backlogCell
		if err := json.Unmarshal(line, &cell); err != nil {
			return fmt.Errorf("read %s: %w", r.file, err)
		}
		if _, err := parseKind(cell.Kind); err != nil {
			return fmt.Errorf("read %s: %w", r.file, err)
		}
		r.put(cell)
	}
	return nil
}

func (r *backlogResults) put(cell backlogCell) {
	i, found := slices.BinarySearchFunc(r.cells, cell, compareCells)
	if found {
		r.cells[i] = cell
		return
	}
	r.cells = slices.Insert(r.cells, i, cell)
}

// add saves cells. It reads the file again first, to keep what another run has added.
func (r *backlogResults) add(cells []backlogCell) error {
	if err := r.load(); err != nil {
		return err
	}
	for _, cell := range cells {
		r.put(cell)
	}
	if r.file == "" {
		return nil
	}

	var data bytes.Buffer
	for _, cell := range r.cells {
		if err := json.MarshalWrite(&data, cell); err != nil {
			return err
		}
		data.WriteByte('\n')
	}
	return os.WriteFile(r.file, data.Bytes(), 0o644)
}

// series is the cells of one row.
type series struct {
	backlogRow
	cells []backlogCell
	best  float64 // the highest rate
}

func (r *backlogResults) rows() []series {
	var rows []series
	for i, cell := range r.cells {
		if i == 0 || cell.backlogRow != r.cells[i-1].backlogRow {
			rows = append(rows, series{backlogRow: cell.backlogRow})
		}

		row := &rows[len(rows)-1]
		row.cells = append(row.cells, cell)
		if cell.Error == "" {
			row.best = max(row.best, cell.rate())
		}
	}
	return rows
}

// report prints the table, and writes the plot if a file is named.
func (r *backlogResults) report(out io.Writer, plotFile string) error {
	if len(r.cells) == 0 {
		return errors.New("there are no results; name their file with --data")
	}

	fmt.Fprintf(out, "\n%s", r.markdown())
	if plotFile != "" {
		if err := os.WriteFile(plotFile, []byte(r.svg()), 0o644); err != nil {
			return err
		}
	}

	var failures []error
	for _, cell := range r.cells {
		if cell.Error != "" {
			failures = append(failures, fmt.Errorf("%v, depth %d: %s", cell.backlogRow, cell.Depth, cell.Error))
		}
	}
	return errors.Join(failures...)
}

func (r *backlogResults) markdown() string {
	var depths []int
	for _, cell := range r.cells {
		depths = append(depths, cell.Depth)
	}
	slices.Sort(depths)
	depths = slices.Compact(depths)

	var b strings.Builder
	b.WriteString("| work | on |")
	for _, depth := range depths {
		fmt.Fprintf(&b, " %d s queued |", depth)
	}
	fmt.Fprintf(&b, " peak backlog |\n| --- | --- |%s\n", strings.Repeat(" ---: |", len(depths)+1))

	for _, row := range r.rows() {
		fmt.Fprintf(&b, "| %s | %s |", workKinds[kindIndex(row.Kind)].title, row.servers())
		for _, depth := range depths {
			fmt.Fprintf(&b, " %s |", row.formatRate(depth))
		}
		fmt.Fprintf(&b, " %s |\n", row.formatPeak())
	}
	return b.String()
}

func (s series) formatRate(depth int) string {
	i := slices.IndexFunc(s.cells, func(c backlogCell) bool { return c.Depth == depth })
	if i < 0 {
		return "–"
	}

	cell := s.cells[i]
	switch {
	case cell.Error != "":
		return "failed"
	case cell.Peak == 0:
		return "no backlog"
	}
	return fmt.Sprintf("%s (%.2f)", formatNumber(cell.rate()), cell.rate()/s.best)
}

func (s series) formatPeak() string {
	if s.best == 0 {
		return "–"
	}

	deepest := slices.MaxFunc(s.cells, func(a, b backlogCell) int { return cmp.Compare(a.Peak, b.Peak) })
	peak := float64(deepest.Peak)
	return fmt.Sprintf("%s (%.0f s)", formatNumber(peak), peak/s.best)
}

// The plot has a panel for each kind of work, and in it a line for each setup of the nodes.
const (
	panelColumns = 3
	panelWidth   = 290
	panelHeight  = 210
	axisWidth    = 230
	axisHeight   = 140
	legendLine   = 22
)

// lineColors can be told apart with the common forms of color blindness.
var lineColors = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#000000"}

// plotX places a depth on a logarithmic axis from 0.1 s to 300 s.
func plotX(seconds float64) float64 {
	const low, high = 0.1, 300
	return axisWidth * math.Log(min(max(seconds, low), high)/low) / math.Log(high/low)
}

func plotY(ratio float64) float64 { return axisHeight * (1 - ratio) }

func (r *backlogResults) svg() string {
	rows := r.rows()
	var setups []string
	for _, row := range rows {
		setups = append(setups, row.servers())
	}
	setups = slices.Compact(setups)
	color := func(setup string) string { return lineColors[slices.Index(setups, setup)%len(lineColors)] }

	top := 80 + (len(setups)+3)/4*legendLine
	width := panelColumns*panelWidth + 10
	height := top + len(workKinds)/panelColumns*panelHeight - 20

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" font-family="sans-serif" font-size="12">
<rect width="%[1]d" height="%[2]d" fill="white"/>
<text x="50" y="26" font-size="15" font-weight="bold">Rate of finished work, as a share of the line's best</text>
`, width, height)

	for i, setup := range setups {
		x, y := 55+i%4*200, 52+i/4*legendLine
		fmt.Fprintf(&b, `<circle cx="%d" cy="%d" r="5" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n", x, y-4, color(setup), x+10, y, setup)
	}

	for i, kind := range workKinds {
		fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n", 50+i%panelColumns*panelWidth, top+i/panelColumns*panelHeight)
		drawAxes(&b, kind.title)
		for _, row := range rows {
			if row.Kind == kind.name {
				row.draw(&b, color(row.servers()))
			}
		}
		b.WriteString("</g>\n")
	}
	return b.String() + "</svg>\n"
}

// drawAxes draws an empty panel, and shades the rates below half of the best.
func drawAxes(w io.Writer, title string) {
	fmt.Fprintf(w, `<text y="-12" font-weight="bold">%s</text>`+"\n", title)
	fmt.Fprintf(w, `<rect y="%g" width="%d" height="%[1]g" fill="#f3f3f3"/>`+"\n", plotY(0.5), axisWidth)

	for _, ratio := range []float64{0, 0.5, 1} {
		y := plotY(ratio)
		fmt.Fprintf(w, `<path d="M0 %gh%d" stroke="#ccc"/><text x="-6" y="%g" text-anchor="end">%g</text>`+"\n", y, axisWidth, y+4, ratio)
	}
	for _, depth := range []float64{1, 10, 100} {
		fmt.Fprintf(w, `<path d="M%.1f 0v%d" stroke="#ccc"/><text x="%.1[1]f" y="%[3]d" text-anchor="middle">%g</text>`+"\n", plotX(depth), axisHeight, axisHeight+15, depth)
	}
	fmt.Fprintf(w, `<text x="%d" y="%d" text-anchor="middle" fill="#555">seconds of work queued</text>`+"\n", axisWidth/2, axisHeight+31)
}

// draw plots each cell at the depth that it reached. A failed cell counts as a rate of 0.
func (s series) draw(w io.Writer, color string) {
	var points []string
	for _, cell := range s.cells {
		x, y := plotX(float64(cell.Depth)), plotY(0)
		if cell.Error == "" {
			if cell.Peak == 0 {
				continue
			}
			x, y = plotX(float64(cell.Peak)/s.best), plotY(cell.rate()/s.best)
		}

		points = append(points, fmt.Sprintf("%.1f,%.1f", x, y))
		fmt.Fprintf(w, `<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`, x, y, color)
	}
	fmt.Fprintf(w, `<polyline points="%s" fill="none" stroke="%s" stroke-width="1.5"/>`+"\n", strings.Join(points, " "), color)
}
