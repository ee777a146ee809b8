package file

import (
	"context"
	"path"
	"strings"

	"github.com/pkg/sftp"
	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
)

// completePath completes [<remote>:]<instance>/<path>.
func (t *tree) completePath(cmd *cobra.Command, _ []string, toComplete string) ([]string, cobra.ShellCompDirective) {
	dir, _ := path.Split(toComplete)
	if dir == "" {
		names, _ := t.app.CompleteInstances(0)(cmd, nil, toComplete)
		return cli.Offer(cli.NamesOf(names, func(name string) string { return name + "/" }), toComplete)
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), cli.CompletionTimeout)
	defer cancel()
	paths, _ := t.listPaths(ctx, dir) // the shell cannot display an error
	return cli.Offer(paths, toComplete)
}

// completePush completes local files, and after the first of them also the target.
func (t *tree) completePush(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		if paths, directive := t.completePath(cmd, args, toComplete); len(paths) > 0 {
			return paths, directive
		}
	}
	return nil, cobra.ShellCompDirectiveDefault
}

// listPaths returns the entries of "instance/directory/" with that prefix. Directories end with a slash.
func (t *tree) listPaths(ctx context.Context, dir string) (paths []string, err error) {
	instance, rest, _ := strings.Cut(dir, "/")
	conn, err := t.open(ctx, instance)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		return nil, err
	}
	defer files.Close()
	entries, err := files.ReadDir(path.Clean("/" + rest))
	for _, entry := range entries {
		name := dir + entry.Name()
		if entry.IsDir() {
			name += "/"
		}
		paths = append(paths, name)
	}
	return paths, err
}
