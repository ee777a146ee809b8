package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

const fileHelp = "The path is as the container sees it, so it may lead into an attached volume. Symbolic links are not\n" +
	"followed. Without @<ID>, the latest backup without a defect is used."

func fileCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("file", "Read single files of backups", fileListCommand(a), filePullCommand(a))
}

type fileFlags struct {
	selection
	member string
}

// A backupPath is a path in a backup.
type backupPath struct {
	client *client.Client
	client.BackupPath
}

var idSuffix = regexp.MustCompile(`@[0-9a-f]+$`)

// splitPath splits NAME[@ID][/PATH]. The name of a volume is POOL/VOLUME.
func splitPath(arg string, isVolume bool) (name, id, file string) {
	name, file, _ = strings.Cut(arg, "/")
	if isVolume {
		volume, rest, _ := strings.Cut(file, "/")
		name, file = name+"/"+volume, rest
	}
	suffix := idSuffix.FindString(name)
	return strings.TrimSuffix(name, suffix), strings.TrimPrefix(suffix, "@"), path.Clean("/" + file)
}

// find returns the path that an argument names, and says on stderr which backup that is.
func (f *fileFlags) find(ctx context.Context, a *cli.App, arg string) (backupPath, error) {
	c, arg, err := a.Connect(arg)
	if err != nil {
		return backupPath{}, err
	}
	name, id, file := splitPath(arg, f.isVolume)
	wanted, err := f.parse(name)
	if err != nil {
		return backupPath{}, err
	}
	cat, err := readCatalog(ctx, c, f.repository, false)
	if err != nil {
		return backupPath{}, err
	}
	existing, history, err := cat.resolve(wanted, f.member, id)
	if err != nil {
		return backupPath{}, err
	}
	from, err := choose(history, wanted, existing, id)
	if err != nil {
		return backupPath{}, err
	}
	if id == "" {
		cat.warnOfLater(a, existing, from)
		a.Noticef("Reading %s", describeBackup(a, from.backup))
	}
	at := client.BackupPath{Repository: from.backup.Repository, ID: from.backup.ID, VolumeID: from.volumeID(), Path: file}
	return backupPath{c, at}, nil
}

func fileColumns(a *cli.App, format table.Format) []listing.Column[api.BackupFile] {
	return []listing.Column[api.BackupFile]{
		{Key: 'n', Title: "NAME", Cell: func(f api.BackupFile) string { return printable(f.Name) }},
		{Key: 't', Title: "TYPE", Cell: func(f api.BackupFile) string { return printable(f.Type) }},
		{Key: 'm', Title: "MODE", Cell: func(f api.BackupFile) string { return fmt.Sprintf("%04o", f.Mode) }},
		{Key: 'o', Title: "OWNER", Cell: func(f api.BackupFile) string { return fmt.Sprintf("%d:%d", f.UID, f.GID) }},
		{Key: 's', Title: "SIZE", Cell: func(f api.BackupFile) string { return sizeCell(format, f.Size) }},
		{Key: 'd', Title: "MODIFIED AT", Cell: func(f api.BackupFile) string { return a.FormatTime(f.ModifiedAt) }},
	}
}

func fileListCommand(a *cli.App) *cobra.Command {
	var f fileFlags
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list [<remote>:]<instance>[@<ID>][/<path>]", Aliases: []string{"ls"}, Short: "List a directory of a backup",
		Long:    "List a directory of a backup.\n\n" + fileHelp + "\n\n" + listing.ColumnHelp(fileColumns(a, table.Format{})),
		Example: "  incus backup file list web/etc/nginx\n  incus backup file list --volume local/data@4f2a9c1e/",
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := listing.NewFunc(flags, func(format table.Format) []listing.Column[api.BackupFile] {
				return fileColumns(a, format)
			})
			if err != nil {
				return err
			}
			at, err := f.find(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			files, err := at.client.OffsiteBackupFiles(cmd.Context(), at.BackupPath)
			if err != nil {
				return err
			}
			if a.StdoutIsTerminal { // JSON does not escape all control characters
				for n := range files {
					files[n].Name = printable(files[n].Name)
				}
			}
			return list.Print(a, files)
		},
	}
	f.register(a, cmd)
	addVolumeTargetFlag(a, cmd, &f.member)
	flags.Register(cmd, "ntmosd")
	return cmd
}

func filePullCommand(a *cli.App) *cobra.Command {
	var f fileFlags
	cmd := &cobra.Command{
		Use: "pull [<remote>:]<instance>[@<ID>]/<path> [<destination>]", Short: "Copy a file out of a backup",
		Long: "Copy a regular file out of a backup.\n\n" + fileHelp + "\n\n" +
			"The destination is a file, a directory, or - for stdout; the default is the current directory. An existing\n" +
			"file is replaced when the copy is complete.",
		Example: "  incus backup file pull web/etc/nginx/nginx.conf .\n  incus backup file pull web@4f2a9c1e/etc/hosts -",
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			at, err := f.find(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			return at.client.ReadOffsiteBackupFile(cmd.Context(), at.BackupPath,
				func(header http.Header, content io.Reader) error {
					size, _ := strconv.ParseInt(header.Get("Content-Length"), 10, 64)
					mode, _ := strconv.ParseUint(cmp.Or(header.Get("X-Incus-Mode"), "0600"), 8, 32)
					progress := a.NewTransfer("Pulling "+at.Path, size)
					defer progress.Clear()
					return save(a, cmp.Or(cli.Arg(args, 1), "."), path.Base(at.Path), fs.FileMode(mode).Perm(), content, progress)
				})
		},
	}
	f.register(a, cmd)
	addVolumeTargetFlag(a, cmd, &f.member)
	completeName := cmd.ValidArgsFunction
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return completeName(cmd, args, toComplete)
	}
	return cmd
}

// save writes content to a destination, or to the file name in it if that is a directory. A file appears only when it is complete.
func save(a *cli.App, destination, name string, mode fs.FileMode, content io.Reader, progress io.Writer) error {
	if cli.IsStream(destination, a.RawStdout()) {
		_, err := io.Copy(a.RawStdout(), content)
		return cmp.Or(err, cli.Sync(a.RawStdout()))
	}
	content = io.TeeReader(content, progress)
	switch info, err := os.Stat(destination); {
	case err != nil && strings.HasSuffix(destination, "/"):
		return err
	case err != nil:
	case info.IsDir():
		destination = filepath.Join(destination, name)
	case !info.Mode().IsRegular():
		file, err := os.OpenFile(destination, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = io.Copy(file, content)
		return cmp.Or(err, cli.Sync(file), file.Close())
	}
	file, err := os.CreateTemp(filepath.Dir(destination), ".incus-pull-*.part")
	if err != nil {
		return fmt.Errorf("write %s: %w", destination, err)
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, content)
	if err := cmp.Or(err, file.Chmod(mode), file.Sync(), file.Close()); err != nil {
		return fmt.Errorf("write %s: %w", destination, err)
	}
	return cli.Rename(file.Name(), destination)
}
