package screen

import (
	"slices"
	"strings"
)

// Cell is a text in a table.
type Cell struct {
	Text string
	Tone Tone
}

const (
	gap    = 2  // between columns
	narrow = 20 // below that width a column of sentences is hard to read
	word   = 48 // what is longer than an IPv6 address with its port may be broken
)

// Table is rows in columns under a head, which may be nil; each line ends with a newline. No line is wider than the screen and nothing is left
// out: long texts are wrapped, and where even that is too wide each row is a paragraph.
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
	widths, fits := s.widths(all)
	if !fits {
		for _, row := range rows {
			s.paragraph(&b, head, row)
		}
		return b.String()
	}
	for _, row := range all {
		s.row(&b, widths, row)
	}
	return b.String()
}

// widths gives each column what it needs, and takes from the widest ones until all fit.
func (s Screen) widths(rows [][]Cell) (widths []int, fits bool) {
	var least []int
	for _, row := range rows {
		for i, c := range row {
			if i == len(widths) {
				widths, least = append(widths, 0), append(least, narrow)
			}
			text := Safe(c.Text)
			widths[i] = max(widths[i], Width(text))
			for w := range strings.FieldsSeq(text) {
				if n := Width(w); i == 0 || n <= word { // the first column has names, which are copied
					least[i] = max(least[i], n)
				}
			}
		}
	}
	total := -gap
	for _, w := range widths {
		total += w + gap
	}
	for ; s.Width > 0 && total > s.Width; total-- {
		widest := -1
		for i, w := range widths {
			if w > least[i] && (widest < 0 || w > widths[widest]) {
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

func (s Screen) row(b *strings.Builder, widths []int, row []Cell) {
	cells, height := make([][]string, len(row)), 1
	for i, c := range row {
		if cells[i] = []string{Safe(c.Text)}; Width(cells[i][0]) > widths[i] {
			cells[i] = Wrap(c.Text, widths[i])
		}
		height = max(height, len(cells[i]))
	}
	for n := range height {
		blank := 0 // written only when something follows
		for i, lines := range cells {
			if n < len(lines) && lines[n] != "" {
				b.WriteString(strings.Repeat(" ", max(blank, 0)) + s.Paint(row[i].Tone, lines[n]))
				blank = -Width(lines[n])
			}
			blank += widths[i] + gap
		}
		b.WriteByte('\n')
	}
}

// paragraph writes a row's first cell, and indented below it the others with their titles.
func (s Screen) paragraph(b *strings.Builder, head []string, row []Cell) {
	for i, c := range row {
		if c.Text == "" {
			continue
		}
		indent := ""
		if i > 0 && s.Width > 2*gap {
			indent = strings.Repeat(" ", gap)
		}
		if i > 0 && i < len(head) {
			c.Text = strings.ToLower(head[i]) + ": " + c.Text
		}
		for _, line := range Wrap(c.Text, s.Width-len(indent)) {
			b.WriteString(indent + s.Paint(c.Tone, line) + "\n")
		}
	}
}
