package info

import (
	"fmt"
	"io"
	"strings"
)

// An outline writes nested sections of "name: value" lines, indented by two spaces per level. Empty values are omitted.
type outline struct {
	w     io.Writer
	level int
}

// line writes a value, unless it is empty.
func (o outline) line(name, value string) {
	if value != "" {
		fmt.Fprintf(o.w, "%s%s: %s\n", strings.Repeat("  ", o.level), name, value)
	}
}

// section writes a name, and calls body to write the lines below it.
func (o outline) section(name string, body func(outline)) {
	fmt.Fprintf(o.w, "%s%s:\n", strings.Repeat("  ", o.level), name)
	body(outline{o.w, o.level + 1})
}

// item writes one entry of a list.
func (o outline) item(format string, args ...any) {
	fmt.Fprintf(o.w, "%s- %s\n", strings.Repeat("  ", o.level), fmt.Sprintf(format, args...))
}

// writeNumbered writes a single item under the heading one, or several items under the heading several, each labeled
// with each and its index.
func writeNumbered[T any](o outline, one, several, each string, all []T, body func(outline, T)) {
	switch len(all) {
	case 0:
	case 1:
		o.section(one, func(o outline) { body(o, all[0]) })
	default:
		o.section(several, func(o outline) {
			for i, item := range all {
				o.section(fmt.Sprintf("%s %d", each, i), func(o outline) { body(o, item) })
			}
		})
	}
}
