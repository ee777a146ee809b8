// Package table prints lists in the formats of Incus: as a drawn table, in a compact form, as Markdown or CSV, or as
// the JSON or YAML of the objects themselves.
//
// Scripts rely on the layout, so each byte of it is fixed by the files in testdata. A cell may have several lines.
// Rows are sorted so that node2 comes before node10. Only a table for a terminal adapts its layout; see Format.Width.
package table

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/clipperhouse/displaywidth"

	"incusd/internal/shared/yamltext"
)

// Kinds of output.
const (
	Table    = "table"
	Compact  = "compact"
	Markdown = "markdown"
	CSV      = "csv"
	JSON     = "json"
	YAML     = "yaml"
)

// Kinds returns all kinds, for help texts and shell completion.
func Kinds() []string { return []string{CSV, JSON, Table, YAML, Compact, Markdown} }

// A Format is the value of a --format flag.
type Format struct {
	Kind string
	// Header is true if the output has a header.
	Header bool
	// Raw prints sizes as plain byte counts.
	Raw bool
	// Unsorted keeps the order of the rows.
	Unsorted bool
	// Width is the width of the terminal that a drawn table must fit. With 0, the layout is that of Incus.
	Width int
	// Optional has the indexes of the columns that may be hidden to fit Width, the least important first.
	Optional []int
	text     string
}

// Parse reads a kind, optionally followed by ",header" or ",noheader", and by ",raw". Only CSV has no header by default.
func Parse(text string) (Format, error) {
	options := strings.Split(text, ",")
	kind := options[0]
	f := Format{Kind: kind, Header: kind != CSV, text: text}
	if !slices.Contains(Kinds(), kind) {
		return Format{}, fmt.Errorf("Invalid format %q: use one of %s", text, strings.Join(Kinds(), ", "))
	}
	for _, option := range options[1:] {
		switch option {
		case "header":
			f.Header = true
		case "noheader":
			f.Header = false
		case "raw":
			f.Raw = true
		default:
			return Format{}, fmt.Errorf("Invalid format %q: %q is not header, noheader or raw", text, option)
		}
	}
	return f, nil
}

// Separator returns the text between the items of a list in one cell. With "csv" the items are on one line, and with
// "csv,header" on several. That is so in Incus, and scripts may rely on either.
func (f Format) Separator() string {
	if f.text == CSV {
		return ","
	}
	return "\n"
}

// Write prints rows under header. For JSON and YAML it prints objects. It sorts rows in place.
func Write(w io.Writer, f Format, header []string, rows [][]string, objects any) error {
	if !f.Unsorted {
		slices.SortStableFunc(rows, compareRows)
	}
	switch f.Kind {
	case JSON:
		return json.NewEncoder(w).Encode(objects)
	case YAML:
		return WriteYAML(w, objects)
	case CSV:
		return writeCSV(w, f, header, rows)
	}
	for _, row := range rows {
		for i, cell := range row {
			row[i] = Printable(cell)
		}
	}
	render := renderTable
	if f.Kind == Table && f.Width > 0 {
		render = renderFitted
	}
	_, err := io.WriteString(w, render(f, header, rows))
	return err
}

// WriteYAML prints one object as YAML, with the usual indentation.
func WriteYAML(w io.Writer, object any) error { return yamltext.Write(w, object) }

func writeCSV(w io.Writer, f Format, header []string, rows [][]string) error {
	out := csv.NewWriter(w)
	if f.Header {
		rows = append([][]string{header}, rows...)
	}
	return out.WriteAll(rows)
}

// A style describes the differences between the drawn kinds.
type style struct {
	edge, between string // at the ends of a line, and between its cells
	center        bool   // center all cells, not only the header
	rule          func(widths []int) string
	outer, inner  bool // draw lines around the table, and between its rows
}

var styles = map[string]style{
	Table:    {edge: "|", between: "|", rule: plainRule, outer: true, inner: true},
	Compact:  {rule: noRule},
	Markdown: {edge: "|", between: "|", center: true, rule: markdownRule},
}

func plainRule(widths []int) string {
	var b strings.Builder
	b.WriteByte('+')
	for _, n := range widths {
		b.WriteString(strings.Repeat("-", n+2) + "+")
	}
	return b.String() + "\n"
}

func markdownRule(widths []int) string {
	var b strings.Builder
	b.WriteByte('|')
	for _, n := range widths {
		b.WriteString(":" + strings.Repeat("-", n) + ":|")
	}
	return b.String() + "\n"
}

func noRule([]int) string { return "" }

// Printable replaces the characters that control a terminal, other than tabs and line ends.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return unicode.ReplacementChar
		}
		return r
	}, strings.ReplaceAll(text, "\r\n", "\n"))
}

// renderTable returns the text for the kinds table, compact and Markdown.
func renderTable(f Format, header []string, rows [][]string) string {
	if !f.Header && len(rows) == 0 {
		return ""
	}
	s := styles[f.Kind]
	widths := columnWidths(f, header, rows)
	var b strings.Builder
	if s.outer {
		b.WriteString(s.rule(widths))
	}
	if f.Header {
		writeRow(&b, s, true, widths, header)
		b.WriteString(s.rule(widths))
	}
	for i, row := range rows {
		writeRow(&b, s, s.center, widths, row)
		if s.inner || s.outer && i == len(rows)-1 {
			b.WriteString(s.rule(widths))
		}
	}
	return b.String()
}

func columnWidths(f Format, header []string, rows [][]string) []int {
	widths := make([]int, len(header))
	if f.Header {
		rows = append([][]string{header}, rows...)
	}
	for _, row := range rows {
		for i, cell := range row {
			for line := range strings.SplitSeq(cell, "\n") {
				widths[i] = max(widths[i], width(line))
			}
		}
	}
	return widths
}

// writeRow writes one row. It takes as many lines as its highest cell.
func writeRow(b *strings.Builder, s style, center bool, widths []int, row []string) {
	cells := make([][]string, len(row))
	height := 1
	for i, cell := range row {
		cells[i] = strings.Split(cell, "\n")
		height = max(height, len(cells[i]))
	}
	for n := range height {
		b.WriteString(s.edge)
		for i, lines := range cells {
			if i > 0 {
				b.WriteString(s.between)
			}
			text := ""
			if n < len(lines) {
				text = lines[n]
			}
			b.WriteString(" " + pad(text, widths[i], center) + " ")
		}
		b.WriteString(s.edge + "\n")
	}
}

// pad pads text with spaces to n columns. Centered text leans left if the padding is uneven.
func pad(text string, n int, center bool) string {
	gap, left := n-width(text), 0
	if center {
		left = gap / 2
	}
	return strings.Repeat(" ", left) + text + strings.Repeat(" ", gap-left)
}

// width returns how many columns text takes in a terminal.
func width(text string) int { return displaywidth.String(text) }
