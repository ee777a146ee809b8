package main

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"incusd/api"
	"incusd/internal/cluster/recovery"
	"incusd/internal/shared/yamltext"
)

// A databaseText is the YAML text that show prints and edit reads.
type databaseText struct {
	Members []api.ClusterDatabaseMember `yaml:"members"`
}

// writeDatabase prints the members below a comment with the number of the last log entry. Users of Incus look at this
// comment to find the freshest copy.
func writeDatabase(w io.Writer, db api.ClusterDatabase) error {
	if _, err := fmt.Fprintf(w, "# Latest cowsql segment ID: %d\n\n", db.LastIndex); err != nil {
		return err
	}
	return yamltext.Write(w, databaseText{db.Members})
}

const editHelp = `# You should run this command only if the addresses of cluster members have changed, and
# you are *absolutely* sure all daemons are stopped. Give every member the same list.
#
# The edit is aborted if:
# - the number of members changes
# - the name of any member changes
# - the ID of any member changes
# - no changes are made
`

// edit lets the user change the list. If stdin is no terminal, the new list is read from there.
func edit(cmd *cobra.Command, s *recovery.Server) error {
	db := s.Database()
	if len(db.Members) == 0 {
		return s.Edit(nil)
	}
	var before strings.Builder
	before.WriteString(editHelp)
	if err := writeDatabase(&before, db); err != nil {
		return err
	}
	text, err := editedText(cmd.InOrStdin(), before.String())
	if err != nil {
		return err
	}
	members, err := parseMembers(text)
	if err != nil {
		return api.Errorf(api.BadRequest, "cannot parse the member list: %v", err)
	}
	if err := s.Edit(members); err != nil {
		return err
	}
	fmt.Fprintln(cmd.OutOrStdout(), "Addresses recorded. Apply the same list on all other members while they are stopped, then start them.")
	return nil
}

// parseMembers decodes a databaseText. It refuses unknown keys, because a misspelled one would not take effect.
func parseMembers(text string) (members []api.ClusterDatabaseMember, err error) {
	var edited struct {
		Members []struct {
			Known   api.ClusterDatabaseMember `yaml:",inline"`
			Unknown map[string]any            `yaml:",inline"`
		} `yaml:"members"`
		Unknown map[string]any `yaml:",inline"`
	}
	if err := yamltext.Unmarshal([]byte(text), &edited); err != nil {
		return nil, err
	}
	unknown := slices.Collect(maps.Keys(edited.Unknown))
	for _, m := range edited.Members {
		members = append(members, m.Known)
		unknown = slices.AppendSeq(unknown, maps.Keys(m.Unknown))
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("unknown key %.80q", slices.Min(unknown))
	}
	return members, nil
}

func editedText(in io.Reader, before string) (string, error) {
	if f, ok := in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return runEditor(before)
	}
	data, err := io.ReadAll(io.LimitReader(in, yamltext.MaxSize+1))
	return string(data), err
}

func runEditor(before string) (string, error) {
	editor := "vi"
	for _, name := range []string{"EDITOR", "VISUAL"} {
		if e := os.Getenv(name); e != "" {
			editor = e
		}
	}
	file, err := os.CreateTemp("", "incusd_editor_*.yaml")
	if err != nil {
		return "", err
	}
	defer os.Remove(file.Name())
	_, err = file.WriteString(before)
	if err := errors.Join(err, file.Close()); err != nil {
		return "", err
	}
	// The editor's command may have arguments, so a shell splits it.
	cmd := exec.Command("sh", "-c", editor+` "$1"`, "sh", file.Name())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("editor %s: %w", editor, err)
	}
	after, err := os.ReadFile(file.Name())
	if err == nil && string(after) == before {
		return "", errors.New("no changes were made")
	}
	return string(after), err
}

// writeColumn prints a table with one column in any format of the command line.
func writeColumn(w io.Writer, format, title string, rows []string) error {
	switch format {
	case "table":
		return writeBox(w, title, rows)
	case "compact":
		_, err := fmt.Fprintf(w, "  %s  \n%s", title, each(rows, "  %s  \n"))
		return err
	case "markdown":
		_, err := fmt.Fprintf(w, "| %s |\n| --- |\n%s", title, each(rows, "| %s |\n"))
		return err
	case "csv":
		out := csv.NewWriter(w)
		for _, r := range rows {
			if err := out.Write([]string{r}); err != nil {
				return err
			}
		}
		out.Flush()
		return out.Error()
	case "json":
		return json.NewEncoder(w).Encode(append([]string{}, rows...))
	case "yaml":
		return yamltext.Write(w, append([]string{}, rows...))
	}
	return api.Errorf(api.BadRequest, "Invalid format %q", format).WithHint("use csv, json, table, yaml, compact or markdown")
}

func each(rows []string, format string) string {
	var b strings.Builder
	for _, r := range rows {
		fmt.Fprintf(&b, format, r)
	}
	return b.String()
}

func writeBox(w io.Writer, title string, rows []string) error {
	width := utf8.RuneCountInString(title)
	for _, r := range rows {
		width = max(width, utf8.RuneCountInString(r))
	}
	line := "+" + strings.Repeat("-", width+2) + "+\n"
	left := (width - utf8.RuneCountInString(title)) / 2
	var b strings.Builder
	fmt.Fprintf(&b, "%s| %-*s |\n%s", line, width, strings.Repeat(" ", left)+title, line)
	for _, r := range rows {
		fmt.Fprintf(&b, "| %-*s |\n%s", width, r, line)
	}
	_, err := io.WriteString(w, b.String())
	return err
}
