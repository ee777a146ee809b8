package cli

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

// CompletionTimeout bounds the requests of a shell completion.
const CompletionTimeout = 2 * time.Second

// A Completer returns completion candidates.
type Completer func(context.Context, *client.Client) ([]string, error)

// AnyPosition is the position of a value that may follow any number of arguments, such as a flag value.
const AnyPosition = -1

// Complete completes the argument at position with the candidates from list. Errors are discarded, because the shell
// cannot display them. An argument with a remote prefix is completed from that remote; a flag value is completed from
// the remote that flagRemote returns.
func (a *App) Complete(position int, list Completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		switch {
		case position == AnyPosition:
			return a.Completions(cmd, a.flagRemote(args), toComplete, false, list), NoFiles
		case len(args) != position:
			return nil, NoFiles
		}
		return a.Completions(cmd, toComplete, toComplete, true, list), NoFiles
	}
}

// flagRemote returns the remote prefix to which the flags of a command refer: the last one in args that is not an image server.
// It returns "" for the default remote.
func (a *App) flagRemote(args []string) string {
	for _, arg := range slices.Backward(args) {
		name, _, found := strings.Cut(arg, ":")
		if r, known := a.Config().Remote(name); found && known && !r.Public && r.Protocol == conf.ProtocolIncus {
			return name + ":"
		}
	}
	return ""
}

// CompleteCollection completes a flag value with the names in a collection of the API, such as "projects".
func (a *App) CompleteCollection(collection string) cobra.CompletionFunc {
	return a.Complete(AnyPosition, func(ctx context.Context, c *client.Client) ([]string, error) { return c.Names(ctx, collection) })
}

// CompleteInOrder completes the nth argument with the nth function, which sees it as the first argument. A nil function
// completes local files.
func CompleteInOrder(functions ...cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		switch {
		case len(args) >= len(functions):
			return nil, NoFiles
		case functions[len(args)] == nil:
			return nil, cobra.ShellCompDirectiveDefault
		}
		return functions[len(args)](cmd, nil, toComplete)
	}
}

// plainWord matches the words that need no quotes in a shell.
var plainWord = regexp.MustCompile(`^[\pL\pN_.,:/=@%+-]+$`)

// Offer returns the words that start with toComplete. The shell adds no space after a remote, a directory or a key. Words that
// need quotes are left out, because a container or an image server may have chosen them, and completion scripts evaluate words.
func Offer(words []string, toComplete string) (found []string, directive cobra.ShellCompDirective) {
	directive = NoFiles
	for _, word := range words {
		if !strings.HasPrefix(word, toComplete) || !plainWord.MatchString(word) {
			continue
		}
		found = append(found, word)
		if strings.ContainsAny(word[len(word)-1:], ":/=") {
			directive |= cobra.ShellCompDirectiveNoSpace
		}
	}
	return found, directive
}

// NoFiles is the completion directive that suppresses file names.
const NoFiles = cobra.ShellCompDirectiveNoFileComp

// Completions returns the candidates from list that start with toComplete, querying the remote in remoteArg. If
// prefixed is true, the candidates carry the remote prefix of toComplete, if any.
func (a *App) Completions(cmd *cobra.Command, remoteArg, toComplete string, prefixed bool, list Completer) []string {
	ctx, cancel := context.WithTimeout(cmd.Context(), CompletionTimeout)
	defer cancel()
	c, _, err := a.Connect(remoteArg)
	if err != nil {
		return nil
	}
	if target := cmd.Flag("target"); target != nil {
		c = c.WithTarget(target.Value.String())
	}
	words, err := list(ctx, c)
	if err != nil {
		return nil
	}
	prefix := ""
	if remote, _, found := strings.Cut(toComplete, ":"); found && prefixed {
		prefix = remote + ":"
	}
	found := make([]string, 0, len(words))
	for _, w := range words {
		w = prefix + w
		if strings.HasPrefix(w, toComplete) {
			found = append(found, w)
		}
	}
	return found
}

// CompleteSettings is Completions for KEY=VALUE, with the keys of an entity of Client.ConfigurationChoices. It completes the key
// and the "=" first, and then the values of a key that has a fixed set.
func (a *App) CompleteSettings(cmd *cobra.Command, remoteArg, toComplete string, prefixed bool, entity string) ([]string, cobra.ShellCompDirective) {
	list := func(ctx context.Context, c *client.Client) (words []string, err error) {
		choices, err := c.ConfigurationChoices(ctx, entity)
		for _, key := range slices.Sorted(maps.Keys(choices)) {
			if !strings.Contains(toComplete, "=") {
				words = append(words, key+"=")
				continue
			}
			for _, value := range choices[key] {
				words = append(words, key+"="+value)
			}
		}
		return words, err
	}
	return Offer(a.Completions(cmd, remoteArg, toComplete, prefixed, list), toComplete)
}

// CompleteConfigFlag registers the completion of --config with the keys of an entity.
func (a *App) CompleteConfigFlag(cmd *cobra.Command, entity string) {
	MustCompleteFlag(cmd, "config", func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		return a.CompleteSettings(cmd, a.flagRemote(args), toComplete, false, entity)
	})
}

// An ArgCompleter returns the candidates for the argument after args. The remote prefix is stripped from args[0].
type ArgCompleter func(ctx context.Context, c *client.Client, args []string) ([]string, error)

// CompleteArgs completes the nth argument with the nth completer.
func (a *App) CompleteArgs(completers ...ArgCompleter) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		at := len(args)
		if at >= len(completers) || completers[at] == nil {
			return nil, NoFiles
		}
		remoteArg, before := toComplete, slices.Clone(args)
		if at > 0 {
			remoteArg = args[0]
			_, name, err := a.ParseRemote(remoteArg)
			if err != nil {
				return nil, NoFiles
			}
			before[0] = name
		}
		return a.Completions(cmd, remoteArg, toComplete, at == 0, func(ctx context.Context, c *client.Client) ([]string, error) {
			return completers[at](ctx, c, before)
		}), NoFiles
	}
}

// CompleteRemotes completes the first argument with remote names.
func (a *App) CompleteRemotes() cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, NoFiles
		}
		return slices.DeleteFunc(a.Config().Names(), func(name string) bool { return !strings.HasPrefix(name, toComplete) }), NoFiles
	}
}

// CompleteMembers completes the argument at position with member names.
func (a *App) CompleteMembers(position int) cobra.CompletionFunc {
	return a.Complete(position, func(ctx context.Context, c *client.Client) ([]string, error) { return MemberNames(ctx, c, nil) })
}

// MemberNames is an ArgCompleter for cluster members.
func MemberNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	members, err := c.Members(ctx, "")
	return NamesOf(members, func(m api.ClusterMember) string { return m.ServerName }), err
}

// NamesIn returns an ArgCompleter for the names in a collection of the API, such as "projects".
func NamesIn(collection ...string) ArgCompleter {
	return func(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
		return c.Names(ctx, collection...)
	}
}

// CompleteInstances completes the argument at position with instance names.
func (a *App) CompleteInstances(position int) cobra.CompletionFunc {
	return a.Complete(position, func(ctx context.Context, c *client.Client) ([]string, error) { return c.Names(ctx, "instances") })
}

// MustCompleteFlag registers the completion of a flag. It panics if cmd has no such flag.
func MustCompleteFlag(cmd *cobra.Command, flag string, f cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		panic(err)
	}
}

// NamesOf maps objects to their names.
func NamesOf[T any](objects []T, name func(T) string) []string {
	names := make([]string, len(objects))
	for i, o := range objects {
		names[i] = name(o)
	}
	return names
}
