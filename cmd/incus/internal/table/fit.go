package table

import (
	"slices"
	"strings"

	"github.com/clipperhouse/displaywidth"
)

const (
	// cellFrame is the width of a cell's left border and its padding.
	cellFrame = 3
	// A text wraps into more than about proseLines lines only in a column of at least proseWidth.
	proseLines = 3
	proseWidth = 24
)

// A column holds the measurements of one column of a table.
type column struct {
	index   int  // in the header and the rows
	natural int  // the width at which only the title wraps
	minimum int  // the narrowest readable width, which splits no word
	isEmpty bool // the table has rows, and none has a value in this column
}

// renderFitted returns a table of at most f.Width columns. It goes through these steps until the table fits: omit the empty
// columns, wrap cells, hide the optional columns, and print each row as a record. It never splits or shortens a word,
// because users copy names, addresses and tokens from the screen.
func renderFitted(f Format, header []string, rows [][]string) string {
	if tableWidth(columnWidths(f, header, rows)) <= f.Width {
		return renderTable(f, header, rows)
	}
	columns := slices.DeleteFunc(measure(header, rows), func(c column) bool { return c.isEmpty })
	hidden := chooseHidden(columns, f.Optional, f.Width)
	columns = without(columns, hidden)
	widths, fits := shrink(columns, f.Width)
	if !fits && len(rows) > 0 {
		return renderRecords(header, rows, f.Width)
	}
	reassignSlack(columns, widths, rows)
	wrapRow := func(row []string) (cells []string) {
		for i, c := range columns {
			cells = append(cells, wrap(row[c.index], widths[i]))
		}
		return cells
	}
	wrapped := make([][]string, len(rows))
	for i, row := range rows {
		wrapped[i] = wrapRow(row)
	}
	text := renderTable(f, wrapRow(header), wrapped)
	if len(hidden) > 0 && len(rows) > 0 {
		text += wrap(hiddenNotice(header, hidden), f.Width) + "\n"
	}
	return text
}

// tableWidth returns the width of a table whose columns have these widths.
func tableWidth(widths []int) int {
	total := 1 // the right border
	for _, n := range widths {
		total += n + cellFrame
	}
	return total
}

func measure(header []string, rows [][]string) []column {
	columns := make([]column, len(header))
	for i, longestLine := range columnWidths(Format{}, header, rows) {
		word := longestWord(header[i])
		for _, row := range rows {
			word = max(word, longestWord(row[i]))
		}
		columns[i] = column{
			index:   i,
			natural: max(word, longestLine),
			minimum: max(word, min(longestLine/proseLines, proseWidth)),
			isEmpty: longestLine == 0 && len(rows) > 0,
		}
	}
	return columns
}

func longestWord(text string) (longest int) {
	for _, word := range words(text) {
		longest = max(longest, width(strings.TrimSpace(word)))
	}
	return longest
}

// words splits a text at the places where a line may break. A word keeps the space before it. Chinese and Japanese have no spaces,
// so a line may also break between two wide characters.
func words(text string) (all []string) {
	for field := range strings.FieldsSeq(text) {
		field = " " + field
		start, at, followsWide := 0, 0, false
		for characters := displaywidth.StringGraphemes(field); characters.Next(); at += len(characters.Value()) {
			isWide := characters.Width() > 1
			if isWide && followsWide {
				all = append(all, field[start:at])
				start = at
			}
			followsWide = isWide
		}
		all = append(all, field[start:])
	}
	return all
}

func without(columns []column, hidden []int) []column {
	return slices.DeleteFunc(slices.Clone(columns), func(c column) bool { return slices.Contains(hidden, c.index) })
}

func naturalWidths(columns []column) (widths []int) {
	for _, c := range columns {
		widths = append(widths, c.natural)
	}
	return widths
}

// chooseHidden returns the indexes of the optional columns for which the table has no room.
func chooseHidden(columns []column, optional []int, limit int) (hidden []int) {
	for _, index := range optional {
		if _, fits := shrink(without(columns, hidden), limit); fits {
			break
		}
		if slices.ContainsFunc(columns, func(c column) bool { return c.index == index }) {
			hidden = append(hidden, index)
		}
	}
	// Hiding a wide column may have made room for narrow ones that were hidden before it.
	for i := len(hidden) - 1; i >= 0; i-- {
		fewer := slices.Concat(hidden[:i], hidden[i+1:])
		if tableWidth(naturalWidths(without(columns, fewer))) <= limit {
			hidden = fewer
		}
	}
	return hidden
}

// shrink narrows the widest columns until the table fits the limit, or all columns are at their minimum.
func shrink(columns []column, limit int) (widths []int, fits bool) {
	widths = naturalWidths(columns)
	for tableWidth(widths) > limit {
		widest := -1
		for i, c := range columns {
			if widths[i] > c.minimum && (widest < 0 || widths[i] > widths[widest]) {
				widest = i
			}
		}
		if widest < 0 {
			return widths, false
		}
		widths[widest]--
	}
	return widths, true
}

// reassignSlack gives the width that wrapped columns leave unused to the column that lacks the most.
func reassignSlack(columns []column, widths []int, rows [][]string) {
	neediest := 0
	for i, c := range columns {
		if c.natural-widths[i] > columns[neediest].natural-widths[neediest] {
			neediest = i
		}
	}
	for i, c := range columns {
		if i == neediest {
			continue
		}
		used := c.minimum
		for _, row := range rows {
			for line := range strings.SplitSeq(wrap(row[c.index], widths[i]), "\n") {
				used = max(used, width(line))
			}
		}
		widths[neediest] += widths[i] - used
		widths[i] = used
	}
}

func hiddenNotice(header []string, hidden []int) string {
	var titles []string
	for _, index := range slices.Sorted(slices.Values(hidden)) {
		titles = append(titles, header[index])
	}
	return "Hidden: " + strings.Join(titles, ", ") + " (show with --format=table)"
}

// renderRecords returns a paragraph for each row, with a "TITLE: value" line for each cell that has a value.
func renderRecords(header []string, rows [][]string, limit int) string {
	indent := 0
	for _, title := range header {
		indent = max(indent, width(title+": "))
	}
	var b strings.Builder
	for n, row := range rows {
		if n > 0 {
			b.WriteString("\n")
		}
		for i, cell := range row {
			if cell == "" {
				continue
			}
			value := strings.ReplaceAll(wrap(cell, limit-indent), "\n", "\n"+strings.Repeat(" ", indent))
			b.WriteString(pad(header[i]+":", indent, false) + value + "\n")
		}
	}
	return b.String()
}

// wrap breaks the lines of text that exceed the limit between words. A longer word gets a line of its own.
func wrap(text string, limit int) string {
	var lines []string
	for line := range strings.SplitSeq(strings.ReplaceAll(text, "\t", " "), "\n") {
		if width(line) <= limit {
			lines = append(lines, line)
			continue
		}
		current := ""
		for _, word := range words(line) {
			switch {
			case current == "":
				current = strings.TrimSpace(word)
			case width(current+word) <= limit:
				current += word
			default:
				lines = append(lines, current)
				current = strings.TrimSpace(word)
			}
		}
		lines = append(lines, current)
	}
	return strings.Join(lines, "\n")
}
