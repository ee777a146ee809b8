// Package helptest checks the help texts of a command tree, and generates the command reference from them.
package helptest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

const introduction = `# Command reference

<!-- Generated from the help texts by "make docs". Do not edit. -->

[incus](#incus) is the client and [incusd](#incusd) is the daemon. Every command prints its help with ` + "`--help`" + `.
` + "`incus completion SHELL`" + ` prints a completion script for bash, fish, powershell or zsh.
`

// programs are the chapters of the reference, in order.
var programs = []string{"incus", "incusd"}

// CheckReference fails if the chapter about root in the file at path is out of date. With update, it rewrites that
// chapter instead. Each program updates only its own chapter, because no package can import both command trees.
func CheckReference(t *testing.T, path string, root *cobra.Command, update bool) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil && !update {
		t.Fatal(err)
	}
	chapters := map[string]string{}
	for _, text := range strings.Split(string(data), "\n## ")[1:] {
		name, _, _ := strings.Cut(text, "\n")
		chapters[name] = "\n## " + text
	}
	chapters[root.Name()] = chapter(root)
	want := introduction
	for _, name := range programs {
		want += chapters[name]
	}
	if update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(data) != want {
		t.Errorf("%s is out of date; run: make docs", path)
	}
}

// chapter returns the Markdown for root and all its visible subcommands.
func chapter(root *cobra.Command) string {
	var b strings.Builder
	for _, cmd := range visible(root) {
		if repeated(cmd.Parent()) {
			continue
		}
		level := min(strings.Count(cmd.CommandPath(), " ")+2, 4)
		fmt.Fprintf(&b, "\n%s %s\n", strings.Repeat("#", level), cmd.CommandPath())
		if repeated(cmd) {
			fmt.Fprintf(&b, "\nSame as [%s %s](#%[1]s-%[2]s).\n", root.Name(), cmd.Name())
			continue
		}
		writeDescription(&b, cmd)
		if text := synopsis(cmd); text != "" {
			writeCode(&b, text)
		}
		var links []string
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				links = append(links, fmt.Sprintf("[%s](#%s)", sub.Name(), strings.ReplaceAll(sub.CommandPath(), " ", "-")))
			}
		}
		if len(links) > 0 {
			fmt.Fprintf(&b, "\nCommands: %s\n", strings.Join(links, ", "))
		}
	}
	return b.String()
}

// repeated reports whether cmd is a second copy of a top-level command group, such as "incusd admin cluster".
func repeated(cmd *cobra.Command) bool {
	return cmd != nil && cmd.HasSubCommands() && slices.ContainsFunc(cmd.Root().Commands(), func(top *cobra.Command) bool {
		return top != cmd && top.Name() == cmd.Name() && top.Short == cmd.Short
	})
}

// visible returns cmd and the commands below it that the help lists, depth first.
func visible(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			all = append(all, visible(sub)...)
		}
	}
	return all
}

// writeDescription writes the description of cmd. A list of columns becomes one line; other paragraphs with indented
// lines keep their layout.
func writeDescription(b *strings.Builder, cmd *cobra.Command) {
	text := cmd.Long
	if text == "" {
		text = cmd.Short + "."
	}
	markup := regexp.MustCompile(`[<*\[]|(?m)^- `)
	for paragraph := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		switch {
		case strings.HasPrefix(paragraph, "Columns:\n"):
			columns := regexp.MustCompile(`\n  (.) - (.*)`).ReplaceAllString(paragraph, " `$1` $2,")
			fmt.Fprintf(b, "\n%s.\n", strings.TrimSuffix(columns, ","))
		case strings.Contains(paragraph, "\n  "):
			writeCode(b, paragraph)
		default:
			fmt.Fprintf(b, "\n%s\n", markup.ReplaceAllString(paragraph, `\$0`))
		}
	}
}

// synopsis returns the usage, aliases, flags and examples of cmd. Global flags are listed only for the root.
func synopsis(cmd *cobra.Command) string {
	var parts []string
	if !cmd.HasParent() || !cmd.HasAvailableSubCommands() {
		parts = append(parts, "Usage: "+strings.TrimSuffix(cmd.UseLine(), " [flags]"))
	}
	if len(cmd.Aliases) > 0 {
		parts = append(parts, "Aliases: "+strings.Join(cmd.Aliases, ", "))
	}
	if flags := cmd.NonInheritedFlags().FlagUsages(); flags != "" {
		title := "Flags:\n"
		if !cmd.HasParent() {
			title = "Global flags:\n"
		}
		parts = append(parts, title+strings.TrimRight(flags, "\n"))
	}
	if cmd.Example != "" {
		parts = append(parts, "Examples:\n"+cmd.Example)
	}
	return strings.Join(parts, "\n")
}

func writeCode(b *strings.Builder, text string) { fmt.Fprintf(b, "\n```text\n%s\n```\n", text) }
