package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/table"
)

// column describes one column of a list.
type column[T any] struct {
	key   rune // its letter in --columns
	title string
	cell  func(T) string
}

// listFlags are the flags that all lists have.
type listFlags struct {
	format, columns string
	allProjects     bool
}

func (l *listFlags) add(cmd *cobra.Command, columns string) {
	flags := cmd.Flags()
	flags.StringVarP(&l.format, "format", "f", table.Table,
		"Print as `FORMAT` ("+strings.Join(table.Kinds(), "|")+"), with \",noheader\" or \",header\" after it")
	flags.StringVarP(&l.columns, "columns", "c", columns, "Show these `COLUMNS`")
	flags.Lookup("format").Annotations = map[string][]string{isList: {}}
	mustComplete(cmd, "format", cobra.FixedCompletions(table.Kinds(), cobra.ShellCompDirectiveNoFileComp))
	mustComplete(cmd, "columns", cobra.NoFileCompletions)
}

// isList marks the flag --format of lists, which config.yml can give another default.
const isList = "list"

// chooseFormat gives a list the user's default format, if the command line names none.
func chooseFormat(cmd *cobra.Command, format string) error {
	flag := cmd.Flag("format")
	if format == "" || flag == nil || flag.Changed || flag.Annotations[isList] == nil {
		return nil
	}
	if _, err := table.Parse(format); err != nil {
		return api.Errorf(api.ConfigInvalid, "defaults.list_format in config.yml: %v", err).WithHint("correct the file, or use --format")
	}
	return flag.Value.Set(format)
}

// addProjects adds --all-projects to a list that has a column e, the project.
func (l *listFlags) addProjects(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&l.allProjects, "all-projects", false, "List those of all projects")
}

// withProject adds the project as the first column if the list has objects of all projects, and the user has not
// chosen the columns.
func (l listFlags) withProject(cmd *cobra.Command) listFlags {
	if l.allProjects && !cmd.Flags().Changed("columns") {
		l.columns = "e" + l.columns
	}
	return l
}

// mustComplete sets the completion of a flag. cmd must have that flag.
func mustComplete(cmd *cobra.Command, flag string, f cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		panic(err)
	}
}

// filterHelp is the part of a help text about the filters of a list. The example is a key=value.
func filterHelp(example string) string {
	return "A filter is the start of a name, or key=value, such as " + example + ", with a key of \"show\" or of the configuration.\n" +
		"A value is a regular expression, or several with commas between them.\n\n"
}

// columnHelp returns the letters of the columns for a help text.
func columnHelp[T any](columns []column[T]) string {
	var b strings.Builder
	b.WriteString("Columns:\n")
	for _, c := range columns {
		fmt.Fprintf(&b, "  %c - %s\n", c.key, c.title)
	}
	return b.String()
}

// pick returns the columns with these letters, in the order of the letters. There may be commas between letters.
func pick[T any](all []column[T], letters string) ([]column[T], error) {
	var picked []column[T]
	for group := range strings.SplitSeq(letters, ",") {
		if group == "" {
			return nil, fmt.Errorf("Empty column entry (redundant, leading or trailing comma) in '%s'", letters)
		}
	next:
		for _, letter := range group {
			for _, c := range all {
				if c.key == letter {
					picked = append(picked, c)
					continue next
				}
			}
			return nil, fmt.Errorf("Unknown column shorthand char '%c' in '%s'", letter, letters)
		}
	}
	return picked, nil
}

// A listing is a list with checked flags. It is made before the server is asked, so that a wrong flag is reported
// first.
type listing[T any] struct {
	format  table.Format
	columns []column[T]
}

// newListing validates the flags and selects the requested columns.
func newListing[T any](flags listFlags, columns []column[T]) (*listing[T], error) {
	return newListingFunc(flags, func(table.Format) []column[T] { return columns })
}

// newListingFunc is newListing for columns whose cells depend on the output format.
func newListingFunc[T any](flags listFlags, columns func(table.Format) []column[T]) (*listing[T], error) {
	format, err := table.Parse(flags.format)
	if err != nil {
		return nil, err
	}
	picked, err := pick(columns(format), flags.columns)
	if err != nil {
		return nil, err
	}
	return &listing[T]{format, picked}, nil
}

// dropLocation removes the location from the default columns if the server is in no cluster.
func (l *listing[T]) dropLocation(cmd *cobra.Command, c *client.Client) error {
	if cmd.Flags().Changed("columns") {
		return nil
	}
	server, _, err := c.Server(cmd.Context())
	if err == nil && !server.Environment.ServerClustered {
		l.columns = slices.DeleteFunc(l.columns, func(c column[T]) bool { return c.key == 'L' })
	}
	return err
}

// shows reports whether the list prints one of these columns.
func (l *listing[T]) shows(columns []column[T]) bool {
	if l.format.Kind == table.JSON || l.format.Kind == table.YAML {
		return false // the objects themselves are printed
	}
	return slices.ContainsFunc(l.columns, func(c column[T]) bool {
		return slices.ContainsFunc(columns, func(other column[T]) bool { return c.key == other.key })
	})
}

// print prints items. As JSON and YAML it prints the same items.
func (l *listing[T]) print(a *app, items []T) error { return l.printAs(a, items, items) }

// printAs prints items. As JSON and YAML it prints object, from which the items were taken.
func (l *listing[T]) printAs(a *app, items []T, object any) error {
	header := make([]string, len(l.columns))
	for i, c := range l.columns {
		header[i] = c.title
	}
	rows := make([][]string, len(items))
	for i, item := range items {
		for _, c := range l.columns {
			rows[i] = append(rows[i], c.cell(item))
		}
	}
	return table.Write(a.stdout, l.format, header, rows, object)
}

// A fetcher reads the objects of a list. The client may have a filter.
type fetcher[T any] func(context.Context, *client.Client) ([]T, error)

// listAll returns the function of a list command without filters: it prints what fetch returns.
func listAll[T any](a *app, flags *listFlags, columns []column[T], fetch fetcher[T]) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		list, err := newListing(flags.withProject(cmd), columns)
		if err != nil {
			return err
		}
		c, err := a.onlyRemote(args)
		if err != nil {
			return err
		}
		items, err := fetch(cmd.Context(), c)
		if err != nil {
			return err
		}
		return list.print(a, items)
	}
}

// listSome returns the function of a list command with filters.
func listSome[T any](a *app, flags *listFlags, columns []column[T], fetch fetcher[T]) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		list, err := newListing(flags.withProject(cmd), columns)
		if err != nil {
			return err
		}
		c, filters, err := a.filteredRemote(args)
		if err != nil {
			return err
		}
		items, err := fetchSome(cmd.Context(), a, c, filters, fetch)
		if err != nil {
			return err
		}
		return list.print(a, items)
	}
}

// fetchSome returns the objects that match the filters of a command line. If there are none, it warns about keys that
// nothing has, because they may be misspelt.
func fetchSome[T any](ctx context.Context, a *app, c *client.Client, filters []string, fetch fetcher[T]) ([]T, error) {
	wanted := selected[T](filters)
	items, err := fetch(ctx, c.WithFilter(wanted.expression))
	if err != nil || len(items) > 0 || len(wanted.assumed) == 0 {
		return items, err
	}
	all, err := fetch(ctx, c)
	for _, key := range misspelt(wanted, all) {
		a.warn("nothing that could be listed has the key %q", key)
	}
	return items, err
}

// yesOrNo returns a boolean as lists show it.
func yesOrNo(b bool) string {
	if b {
		return "YES"
	}
	return "NO"
}
