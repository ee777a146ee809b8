package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/conf"
)

// expand replaces an alias at the beginning of a command line. isProgram says that the alias stands for another
// program. Flags may come before the alias. The result is not expanded again, so an alias may have the same name as
// the command that it stands for.
func (a *app) expand(args []string) (expanded []string, isProgram bool, err error) {
	first := slices.IndexFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "-") })
	if first < 0 || slices.Contains(args[:first], "--force-local") || a.getenv(insideAlias) == "1" {
		return args, false, nil
	}
	flags, rest, asked := args[:first:first], args[first:], []string(nil)
	if strings.HasPrefix(rest[0], cobra.ShellCompRequestCmd) && len(rest) > 2 { // the shell asks for completions of the last word
		flags = append(flags, rest[0])
		rest, asked = rest[1:len(rest)-1], rest[len(rest)-1:]
	}
	words, found, err := expandAlias(a.settings().Aliases(), rest)
	switch {
	case asked != nil && (err != nil || found && filepath.IsAbs(words[0])):
		return args, false, nil
	case err != nil:
		return nil, false, err
	case found && filepath.IsAbs(words[0]):
		return words, true, nil
	}
	return slices.Concat(flags, words, asked), false, nil
}

var argument = regexp.MustCompile(`@ARG([0-9]+)@`)

// expandAlias returns the words that args stand for, if they begin with an alias. @ARG1@ stands for the first
// argument after the alias, also inside a word. @ARGS@ stands for all arguments that have no such place of their own.
// If @ARGS@ is missing, these arguments are added at the end.
func expandAlias(aliases map[string]string, args []string) (words []string, found bool, err error) {
	var name, target []string // the longest alias that fits
	for alias, stands := range aliases {
		words := strings.Fields(alias)
		if len(words) > len(name) && len(words) <= len(args) && slices.Equal(words, args[:len(words)]) {
			name, target = words, strings.Fields(stands)
		}
	}
	if len(target) == 0 {
		return args, false, nil
	}
	given, placed := args[len(name):], map[int]bool{}
	at := slices.Index(target, "@ARGS@")
	for i, word := range target {
		target[i] = argument.ReplaceAllStringFunc(word, func(place string) string {
			n, convErr := strconv.Atoi(argument.FindStringSubmatch(place)[1])
			if convErr != nil || n < 1 || n > len(given) {
				err = api.Errorf(api.BadRequest, "Found alias %q references an argument outside the given number", strings.Join(name, " ")).
					WithHint("see what it stands for: incus alias list")
				return place
			}
			placed[n-1] = true
			return given[n-1]
		})
	}
	var others []string
	for i, arg := range given {
		if !placed[i] {
			others = append(others, arg)
		}
	}
	if at < 0 {
		return append(target, others...), true, err
	}
	return slices.Concat(target[:at], others, target[at+1:]), true, err
}

// insideAlias is the variable by which a program that an alias stands for can run incus: no alias is expanded there, so
// that a program called by the alias "list" can use "incus list".
const insideAlias = "INCUS_ALIASES"

// runOther runs the program that an alias stands for.
func (a *app) runOther(ctx context.Context, args []string) error {
	run := exec.CommandContext(ctx, args[0], args[1:]...)
	run.Stdin, run.Stdout, run.Stderr = a.stdin, a.rawStdout(), a.stderr
	run.Env = append(os.Environ(), insideAlias+"=1")
	err := run.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return saidError{exit.ExitCode()}
	}
	return err
}

func (a *app) aliasCommand() *cobra.Command {
	return parent("alias", "Manage commands of your own",
		a.aliasAddCommand(), a.aliasListCommand(), a.aliasRenameCommand(), a.aliasRemoveCommand())
}

func (a *app) aliasAddCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "add <alias> <target>",
		Short: "Add an alias",
		Long: "Add an alias: words that stand for a command line of incus, or of a program whose whole path is given.\n\n" +
			"@ARG1@ in it is the first argument behind the alias, @ARGS@ are all others; without it they follow at the end.",
		Example:           "  incus alias add ll \"cluster list -f compact\"\n  incus alias add tenant \"project create @ARG1@ -c restricted=true\"",
		Args:              argCount(2, 2),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			name, target := strings.Join(strings.Fields(args[0]), " "), strings.TrimSpace(args[1])
			if name == "" || target == "" {
				return api.Errorf(api.BadRequest, "An alias needs a name, and what it stands for")
			}
			return a.change(func(c *conf.Config) error {
				if _, ok := c.Aliases()[name]; ok {
					return aliasTaken(name)
				}
				c.SetAlias(name, target)
				return nil
			})
		},
	}
}

func aliasTaken(name string) error {
	return api.Errorf(api.Conflict, "Alias %s already exists", name).WithHint("remove it first: incus alias remove %s", name)
}

func noAlias(name string) error {
	return api.Errorf(api.NotFound, "Alias %s doesn't exist", name).WithHint("see those that there are: incus alias list")
}

type alias struct{ name, target string }

func aliasColumns() []column[alias] {
	return []column[alias]{
		{'a', "ALIAS", func(a alias) string { return a.name }},
		{'t', "TARGET", func(a alias) string { return a.target }},
	}
}

func (a *app) aliasListCommand() *cobra.Command {
	var flags listFlags
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the aliases",
		Long:              "List the aliases.\n\n" + columnHelp(aliasColumns()),
		Args:              argCount(0, 0),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(*cobra.Command, []string) error {
			list, err := newListing(flags, aliasColumns())
			if err != nil {
				return err
			}
			objects, all := a.settings().Aliases(), []alias{}
			for name, target := range objects {
				all = append(all, alias{name, target})
			}
			slices.SortFunc(all, func(x, y alias) int { return strings.Compare(x.name, y.name) })
			return list.printAs(a, all, objects)
		},
	}
	flags.add(cmd, "at")
	return cmd
}

func (a *app) aliasRenameCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rename <alias> <new-alias>", Aliases: []string{"mv"}, Short: "Give an alias another name",
		Args:              argCount(2, 2),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			return a.change(func(c *conf.Config) error {
				aliases := c.Aliases()
				if _, ok := aliases[args[0]]; !ok {
					return noAlias(args[0])
				}
				if _, ok := aliases[args[1]]; ok {
					return aliasTaken(args[1])
				}
				c.RenameAlias(args[0], args[1])
				return nil
			})
		},
	}
}

func (a *app) aliasRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove <alias>", Aliases: []string{"rm", "delete"}, Short: "Remove an alias",
		Args:              argCount(1, 1),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(_ *cobra.Command, args []string) error {
			return a.change(func(c *conf.Config) error {
				if _, ok := c.Aliases()[args[0]]; !ok {
					return noAlias(args[0])
				}
				c.RemoveAlias(args[0])
				return nil
			})
		},
	}
}
