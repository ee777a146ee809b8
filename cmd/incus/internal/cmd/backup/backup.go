// Package backup implements "incus backup".
//
// The server knows backups by their IDs, and instances and volumes by their subject IDs. This package finds both by name.
package backup

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// NewCommand returns "incus backup".
func NewCommand(a *cli.App) *cobra.Command {
	cmd := cli.NewGroup("backup", "Manage backups in repositories outside the cluster",
		repoCommand(a), createCommand(a), listCommand(a), statusCommand(a), restoreCommand(a), fileCommand(a),
		verifyCommand(a), pruneCommand(a), deleteCommand(a), dismissCommand(a))
	cmd.Example = "  incus backup repo add offsite s3:https://s3.example.org/bucket --env-file keys.env --kit kit.txt\n" +
		"  incus backup status --all-projects\n  incus backup restore web"
	return cmd
}

// selection has the flags that say where to look, and what a name means.
type selection struct {
	repository string
	isVolume   bool
}

func (s *selection) register(a *cli.App, cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.repository, "repo", "", "Use only the repository `NAME`")
	cmd.Flags().BoolVar(&s.isVolume, "volume", false, "Name a custom volume as POOL/VOLUME, in place of an instance")
	cli.MustCompleteFlag(cmd, "repo", a.CompleteCollection("backup-repositories"))
	cmd.ValidArgsFunction = a.Complete(0, func(ctx context.Context, c *client.Client) (names []string, err error) {
		statuses, err := c.BackupStatuses(ctx, false)
		for _, status := range statuses {
			if s.isVolume == (status.Type == api.BackupOfVolume) {
				names = append(names, label(status.BackupSubject))
			}
		}
		return names, err
	})
}

// parse returns the instance or volume that an argument names. The result has no subject ID.
func (s *selection) parse(name string) (api.BackupSubject, error) {
	pool, volume, hasPool := strings.Cut(name, "/")
	switch {
	case s.isVolume && (pool == "" || volume == ""):
		return api.BackupSubject{}, api.Errorf(api.BadRequest, "Invalid volume %q", name).WithHint("with --volume, write POOL/VOLUME")
	case s.isVolume:
		return api.BackupSubject{Pool: pool, Name: volume}, nil
	case name == "" || hasPool:
		return api.BackupSubject{}, api.Errorf(api.BadRequest, "Invalid instance name %q", name).WithHint("for a volume, add --volume")
	}
	return api.BackupSubject{Name: name}, nil
}

// coversAllProjects reports whether --all or --missing applies to all projects, which only an explicit --project prevents.
func coversAllProjects(cmd *cobra.Command) bool { return !cmd.Flags().Changed("project") }

func usageError(cmd *cobra.Command, message string) error {
	return api.Errorf(api.BadRequest, "%s", message).WithHint("see %s --help", cmd.CommandPath())
}

// label returns NAME for an instance, and POOL/NAME for a volume.
func label(s api.BackupSubject) string {
	if s.Pool == "" {
		return printable(s.Name)
	}
	return printable(s.Pool + "/" + s.Name)
}

// describe names an instance or a volume in a sentence. The default project is left out.
func describe(project string, s api.BackupSubject) string {
	text := "instance " + label(s)
	if s.Pool != "" {
		text = "volume " + label(s)
	}
	if project != "" && project != api.DefaultProject {
		text += " in project " + printable(project)
	}
	return text
}

// describeBackup names a backup in a sentence.
func describeBackup(a *cli.App, b api.OffsiteBackup) string {
	return "backup " + shortID(b) + " of " + a.FormatTime(b.CreatedAt)
}

func shortID(b api.OffsiteBackup) string { return b.ID[:min(len(b.ID), 8)] }

// printable quotes a text from a backup if it has characters that a terminal would interpret.
func printable(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

func filter[T any](all []T, keep func(T) bool) []T {
	kept := []T{}
	for _, item := range all {
		if keep(item) {
			kept = append(kept, item)
		}
	}
	return kept
}
