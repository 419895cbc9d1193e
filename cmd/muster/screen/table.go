package screen

import (
	"slices"
	"strings"
)

// Cell is the text and style of one table cell.
type Cell struct {
	Text string
	Tone Tone // colour or emphasis
}

const (
	columnGap    = 2  // spaces between columns
	minWrapWidth = 20 // wrapped text is hard to read in a narrower column
	maxWordWidth = 48 // fits an IPv6 address with a port; longer words may be split across lines
)

// Table formats rows in aligned columns below the headers in head, which may be nil. Every line
// ends with a newline and fits the screen, and no text is truncated. Long cells are wrapped. If the
// table is still too wide, each row is printed as a list of "header: text" lines instead.
func (s Screen) Table(head []string, rows [][]Cell) string {
	all := rows
	if head != nil {
		titles := make([]Cell, len(head))
		for i, title := range head {
			titles[i] = Cell{strings.ToUpper(title), Faint}
		}
		all = slices.Concat([][]Cell{titles}, rows)
	}
	var b strings.Builder
	widths, fits := s.columnWidths(all)
	if !fits {
		for _, row := range rows {
			s.writeParagraph(&b, head, row)
		}
		return b.String()
	}
	for _, row := range all {
		s.writeRow(&b, widths, row)
	}
	return b.String()
}

// columnWidths returns the width of each column. It starts with the width of each column's widest
// cell, and shrinks the widest columns until the table fits the screen. fits is false if that would
// take a column below its minimum width.
func (s Screen) columnWidths(rows [][]Cell) (widths []int, fits bool) {
	var minWidths []int
	for _, row := range rows {
		for i, c := range row {
			if i == len(widths) {
				widths, minWidths = append(widths, 0), append(minWidths, minWrapWidth)
			}
			text := Safe(c.Text)
			widths[i] = max(widths[i], Width(text))
			for w := range strings.FieldsSeq(text) {
				if n := Width(w); i == 0 || n <= maxWordWidth { // never split the names in the first column, which users copy
					minWidths[i] = max(minWidths[i], n)
				}
			}
		}
	}
	total := -columnGap
	for _, w := range widths {
		total += w + columnGap
	}
	for ; s.Width > 0 && total > s.Width; total-- { // a screen width of 0 means unlimited
		widest := -1
		for i, w := range widths {
			if w > minWidths[i] && (widest < 0 || w > widths[widest]) {
				widest = i
			}
		}
		if widest < 0 {
			return nil, false
		}
		widths[widest]--
	}
	return widths, true
}

// writeRow writes one row, which takes several lines if a cell is wrapped.
func (s Screen) writeRow(b *strings.Builder, widths []int, row []Cell) {
	cells, height := make([][]string, len(row)), 1
	for i, c := range row {
		if cells[i] = []string{Safe(c.Text)}; Width(cells[i][0]) > widths[i] {
			cells[i] = Wrap(c.Text, widths[i])
		}
		height = max(height, len(cells[i]))
	}
	for n := range height {
		padding := 0 // written only before more text, to avoid trailing spaces
		for i, lines := range cells {
			if n < len(lines) && lines[n] != "" {
				b.WriteString(strings.Repeat(" ", max(padding, 0)) + s.Paint(row[i].Tone, lines[n]))
				padding = -Width(lines[n])
			}
			padding += widths[i] + columnGap
		}
		b.WriteByte('\n')
	}
}

// writeParagraph writes a row's first cell, and below it the other cells as indented "header: text"
// lines. Empty cells are skipped.
func (s Screen) writeParagraph(b *strings.Builder, head []string, row []Cell) {
	for i, c := range row {
		if c.Text == "" {
			continue
		}
		indent := ""
		if i > 0 && s.Width > 2*columnGap {
			indent = strings.Repeat(" ", columnGap)
		}
		if i > 0 && i < len(head) {
			c.Text = strings.ToLower(head[i]) + ": " + c.Text
		}
		for _, line := range Wrap(c.Text, s.Width-len(indent)) {
			b.WriteString(indent + s.Paint(c.Tone, line) + "\n")
		}
	}
}
