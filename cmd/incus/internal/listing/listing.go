// Package listing implements list commands: the --format and --columns flags, column selection and filters.
package listing

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
)

// Column describes one column of a list.
type Column[T any] struct {
	Key   rune // its letter in --columns
	Title string
	Cell  func(T) string
}

// Flags are the flags common to all list commands.
type Flags struct {
	Format, Columns string
	AllProjects     bool
	// Optional has the letters of the default columns that a narrow terminal may hide, the least important first.
	Optional string
	// Command is the command that has the flags, if any. Register sets it.
	Command *cobra.Command
}

// IsDefault reports whether the user has chosen neither a format nor columns. Only then may a list adapt to a terminal.
func (l Flags) IsDefault() bool {
	return l.Command == nil || !l.Command.Flags().Changed("format") && !l.Command.Flags().Changed("columns")
}

// Register adds --format and --columns to cmd. columns is the default selection.
func (l *Flags) Register(cmd *cobra.Command, columns string) {
	l.Command = cmd
	flags := cmd.Flags()
	flags.StringVarP(&l.Format, "format", "f", table.Table,
		"Output `FORMAT` ("+strings.Join(table.Kinds(), "|")+"), optionally followed by \",noheader\" or \",header\"")
	flags.StringVarP(&l.Columns, "columns", "c", columns, "`COLUMNS` to show")
	flags.Lookup("format").Annotations = map[string][]string{listAnnotation: {}}
	cli.MustCompleteFlag(cmd, "format", cobra.FixedCompletions(table.Kinds(), cobra.ShellCompDirectiveNoFileComp))
	cli.MustCompleteFlag(cmd, "columns", cobra.NoFileCompletions)
}

// listAnnotation marks the --format flag of list commands, whose default config.yml can override.
const listAnnotation = "list"

// ApplyDefaultFormat sets the format of a list command to the configured default, unless --format was given.
func ApplyDefaultFormat(cmd *cobra.Command, format string) error {
	flag := cmd.Flag("format")
	if format == "" || flag == nil || flag.Changed || flag.Annotations[listAnnotation] == nil {
		return nil
	}
	if _, err := table.Parse(format); err != nil {
		return api.Errorf(api.ConfigInvalid, "defaults.list_format in config.yml: %v", err).WithHint("correct the file, or use --format")
	}
	return cmd.Flags().Set("format", format) // counts as the user's choice in IsDefault
}

// RegisterAllProjects adds --all-projects to a list that has the project column 'e'.
func (l *Flags) RegisterAllProjects(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&l.AllProjects, "all-projects", false, "List entries from all projects")
}

// WithProject prepends the project column if --all-projects is set and --columns is not.
func (l Flags) WithProject(cmd *cobra.Command) Flags {
	if l.AllProjects && !cmd.Flags().Changed("columns") {
		l.Columns = "e" + l.Columns
	}
	return l
}

// FilterHelp returns the help text on filters. example is a key=value pair.
func FilterHelp(example string) string {
	return "A filter is a name prefix or key=value, such as " + example + ".\nA key is a field of the \"show\" output or a configuration key.\n" +
		"A value is a comma-separated list of regular expressions.\n\n"
}

// ColumnHelp returns the help text that lists the columns.
func ColumnHelp[T any](columns []Column[T]) string {
	var b strings.Builder
	b.WriteString("Columns:\n")
	for _, c := range columns {
		fmt.Fprintf(&b, "  %c - %s\n", c.Key, c.Title)
	}
	return b.String()
}

// SelectColumns returns the columns selected by letters, in that order. Commas between letters are allowed.
func SelectColumns[T any](all []Column[T], letters string) ([]Column[T], error) {
	var selected []Column[T]
	for group := range strings.SplitSeq(letters, ",") {
		if group == "" {
			return nil, fmt.Errorf("Empty column entry (redundant, leading or trailing comma) in '%s'", letters)
		}
		for _, letter := range group {
			at := slices.IndexFunc(all, func(c Column[T]) bool { return c.Key == letter })
			if at < 0 {
				return nil, fmt.Errorf("Unknown column shorthand char '%c' in '%s'", letter, letters)
			}
			selected = append(selected, all[at])
		}
	}
	return selected, nil
}

// A Listing is a validated format and column selection. Create it before the first request, so that invalid flags are
// reported first.
type Listing[T any] struct {
	Format  table.Format
	Columns []Column[T]
	// Fit adapts the table to the width of the terminal, if stdout is one.
	Fit bool
	// Optional is Flags.Optional.
	Optional string
}

// New validates the flags and selects the requested columns.
func New[T any](flags Flags, columns []Column[T]) (*Listing[T], error) {
	return NewFunc(flags, func(table.Format) []Column[T] { return columns })
}

// NewFunc is New for columns whose cells depend on the output format.
func NewFunc[T any](flags Flags, columns func(table.Format) []Column[T]) (*Listing[T], error) {
	format, err := table.Parse(flags.Format)
	if err != nil {
		return nil, err
	}
	selected, err := SelectColumns(columns(format), flags.Columns)
	if err != nil {
		return nil, err
	}
	return &Listing[T]{Format: format, Columns: selected, Fit: flags.IsDefault(), Optional: flags.Optional}, nil
}

// DropLocation removes the location from the default columns if the server is not clustered.
func (l *Listing[T]) DropLocation(cmd *cobra.Command, c *client.Client) error {
	if cmd.Flags().Changed("columns") {
		return nil
	}
	server, _, err := c.Server(cmd.Context())
	if err == nil && !server.Environment.ServerClustered {
		l.Columns = slices.DeleteFunc(l.Columns, func(c Column[T]) bool { return c.Key == 'L' })
	}
	return err
}

// Shows reports whether the list prints one of these columns.
func (l *Listing[T]) Shows(columns []Column[T]) bool {
	if l.Format.Kind == table.JSON || l.Format.Kind == table.YAML {
		return false // the objects themselves are printed
	}
	return slices.ContainsFunc(l.Columns, func(c Column[T]) bool {
		return slices.ContainsFunc(columns, func(other Column[T]) bool { return c.Key == other.Key })
	})
}

// Print prints items as rows, or encodes them as JSON or YAML.
func (l *Listing[T]) Print(a *cli.App, items []T) error { return l.PrintAs(a, items, items) }

// PrintAs is Print, but encodes object instead of items as JSON or YAML.
func (l *Listing[T]) PrintAs(a *cli.App, items []T, object any) error {
	header := cli.NamesOf(l.Columns, func(c Column[T]) string { return c.Title })
	rows := make([][]string, len(items))
	for i, item := range items {
		for _, c := range l.Columns {
			rows[i] = append(rows[i], c.Cell(item))
		}
	}
	format := l.Format
	if l.Fit {
		format.Width = a.TerminalWidth()
		format.Optional = l.optionalIndexes()
	}
	return table.Write(a.Stdout, format, header, rows, object)
}

// optionalIndexes returns the positions of the optional columns among the selected ones.
func (l *Listing[T]) optionalIndexes() (indexes []int) {
	for _, letter := range l.Optional {
		if at := slices.IndexFunc(l.Columns, func(c Column[T]) bool { return c.Key == letter }); at >= 0 {
			indexes = append(indexes, at)
		}
	}
	return indexes
}

// Show prints the items that fetch returns. It checks the flags first, so that a mistake in them causes no request.
func Show[T any](a *cli.App, flags Flags, columns []Column[T], fetch func() ([]T, error)) error {
	list, err := New(flags, columns)
	if err != nil {
		return err
	}
	items, err := fetch()
	if err != nil {
		return err
	}
	return list.Print(a, items)
}

// A Fetcher fetches the items of a list. The client may carry a filter.
type Fetcher[T any] func(context.Context, *client.Client) ([]T, error)

// RunAll returns the RunE function of a list command without filters.
func RunAll[T any](a *cli.App, flags *Flags, columns []Column[T], fetch Fetcher[T]) cli.RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		return Show(a, flags.WithProject(cmd), columns, func() ([]T, error) {
			c, err := a.ConnectOnly(args)
			if err != nil {
				return nil, err
			}
			return fetch(cmd.Context(), c)
		})
	}
}

// RunFiltered returns the RunE function of a list command with filters.
func RunFiltered[T any](a *cli.App, flags *Flags, columns []Column[T], fetch Fetcher[T]) cli.RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		return Show(a, flags.WithProject(cmd), columns, func() ([]T, error) {
			c, filters, err := a.ConnectFiltered(args)
			if err != nil {
				return nil, err
			}
			return FetchFiltered(cmd.Context(), a, c, filters, fetch)
		})
	}
}

// FetchFiltered returns the items that match filters. If none do, it warns about keys that no item has, which may be
// misspelled.
func FetchFiltered[T any](ctx context.Context, a *cli.App, c *client.Client, filters []string, fetch Fetcher[T]) ([]T, error) {
	filter := ParseFilter[T](filters)
	items, err := fetch(ctx, c.WithFilter(filter.Expression))
	if err != nil || len(items) > 0 || len(filter.configKeys) == 0 {
		return items, err
	}
	all, err := fetch(ctx, c)
	for _, key := range unknownKeys(filter, all) {
		a.Warnf("no listed entry has the key %q", key)
	}
	return items, err
}
