package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

func backupCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the cluster state to a file",
		Long: "Write a consistent backup of the cluster state to a file while the cluster is running.\n\n" +
			"Run this command on any member. The file contains the cluster key, valid join tokens, and the secrets\n" +
			"of repositories, registries and webhooks: protect it like a private key. It does not include the data\n" +
			"that storage pools and networks keep on the members' disks. Use - to write to stdout.",
		Example: "  incus admin cluster backup cluster.backup\n  ssh node1 incus admin cluster backup - > cluster.backup",
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			const advice = "It contains secrets: protect it like a private key."
			if cli.IsStream(args[0], a.RawStdout()) {
				size, err := backupTo(cmd.Context(), a, a.RawStdout(), "stdout")
				if err == nil && !a.Quiet {
					fmt.Fprintf(a.Stderr, "Wrote a backup of %d bytes. %s\n", size, advice)
				}
				return err
			}
			size, err := writeBackup(cmd.Context(), a, args[0])
			return a.ReportSuccess(err, "Wrote %d bytes to %s. %s", size, args[0], advice)
		},
	}
}

// writeBackup writes a backup to the file, pipe or device at path.
func writeBackup(ctx context.Context, a *cli.App, path string) (int64, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil || info.Mode().IsRegular():
		return backupFile(ctx, a, path)
	case info.IsDir() || info.Mode()&fs.ModeType == fs.ModeDevice: // a device without ModeCharDevice is a block device
		return 0, notAFileError(path)
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return 0, backupWriteError(path, err)
	}
	size, err := backupTo(ctx, a, file, path)
	return size, cmp.Or(err, backupWriteError(path, file.Close()))
}

// backupTo streams a backup to w. A failure may leave partial output.
func backupTo(ctx context.Context, a *cli.App, w io.Writer, name string) (int64, error) {
	if cli.IsTerminal(w) {
		return 0, api.Errorf(api.BadRequest, "A backup contains the cluster key and is not written to a terminal").
			WithHint("name a file, or redirect stdout")
	}
	size, err := a.ConnectLocal().Backup(ctx, w)
	if err == nil {
		err = cli.Sync(w)
	}
	return size, backupWriteError(name, err)
}

// backupFile writes a backup atomically, through a temporary file in the same directory. If path is a symlink, its
// target is replaced.
func backupFile(ctx context.Context, a *cli.App, path string) (int64, error) {
	target := path
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		target = resolved
	}
	file, err := os.CreateTemp(filepath.Dir(target), "."+filepath.Base(target)+".part") // 0600
	if err != nil {
		return 0, backupWriteError(path, err)
	}
	defer os.Remove(file.Name())
	size, err := a.ConnectLocal().Backup(ctx, file)
	if err := cmp.Or(err, file.Sync()); err != nil {
		return 0, errors.Join(backupWriteError(path, err), file.Close())
	}
	if err := file.Close(); err != nil {
		return 0, backupWriteError(path, err)
	}
	if err := cli.Rename(file.Name(), target); err != nil {
		return 0, backupWriteError(path, err)
	}
	return size, nil
}

// backupWriteError converts a system error into one that names path rather than the temporary file.
func backupWriteError(path string, err error) error {
	var errno syscall.Errno
	if !errors.As(err, &errno) || errors.As(err, new(*api.Error)) {
		return err // nil, or an error from the daemon
	}
	apiErr := api.Errorf(api.BadRequest, "No backup was written to %s: %v", path, errno)
	switch {
	case cli.IsDiskFull(errno):
		return api.Errorf(api.DiskFull, "%s", apiErr.Message).WithHint("free disk space, or choose another location")
	case errno == syscall.EPIPE:
		return apiErr.WithHint("the process reading the backup has exited: check its output")
	}
	return apiErr.WithHint("choose a file in an existing, writable directory")
}

func notAFileError(path string) error {
	return api.Errorf(api.BadRequest, "%s is not a file", path).WithHint("name the file of the backup")
}

type restoreFlags struct {
	name, address string
	kit, backupID string
	pools         []string
	yes           bool
}

func restoreCommand(a *cli.App) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore [FILE]",
		Short: "Restore a backup as a single-member cluster",
		Long: "Restore a backup as a single-member cluster.\n\n" +
			"The server must be standalone and have no storage pools, networks or volumes. It becomes the member\n" +
			"in the backup that matches its key or --name; the other members return with \"incus cluster replace\".\n" +
			"Use - to read from stdin, which requires --yes.\n\n" +
			"With --kit in place of FILE, the backup comes from the repository of that recovery kit. Afterwards,\n" +
			"\"incus backup restore --missing\" restores the instances and volumes.\n\n" +
			"If this server lacks the driver or the disk of a storage pool, define the pool with --pool, or postpone\n" +
			"it with --pool NAME=defer. The command lists the instances and volumes whose data it has not found.",
		Example: "  incus admin cluster restore cluster.backup\n  incus admin cluster restore cluster.backup --name server1 --address 192.0.2.101:8443\n" +
			"  incus admin cluster restore cluster.backup --name server1 --pool local=btrfs,source=/dev/sdc\n" +
			"  incus admin cluster restore --kit kit.txt --name server1",
		Args: cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case (f.kit == "") == (len(args) == 0):
				return api.Errorf(api.BadRequest, "Name either a backup file, or a recovery kit with --kit").WithHint("usage: %s", cmd.UseLine())
			case f.kit != "":
				return f.restoreFromKit(cmd.Context(), a)
			case f.backupID != "":
				return api.Errorf(api.BadRequest, "--backup chooses a backup in a repository").WithHint("omit it, or use --kit")
			}
			file, err := openBackup(a, args[0], f.yes)
			if err != nil {
				return err
			}
			defer file.Close()
			_, err = f.restore(cmd.Context(), a, file)
			return err
		},
	}
	cmd.Flags().StringVar(&f.name, "name", "", "Restore as the member `NAME`, either from the backup or new")
	cmd.Flags().StringVar(&f.address, "address", "", "Advertise `ADDRESS` to other members")
	cmd.Flags().StringArrayVar(&f.pools, "pool", nil, "Define a storage pool for this server as `NAME=DRIVER[,KEY=VALUE...]` (repeatable)")
	cmd.Flags().StringVar(&f.kit, "kit", "", "Restore from the repository of the recovery kit in `FILE`")
	cmd.Flags().StringVar(&f.backupID, "backup", "", "With --kit, restore the backup with this `ID` instead of the latest")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "Do not prompt for confirmation")
	return cmd
}

const restoreQuestion = `This discards the configuration and trusted certificates of this server, and makes it the
only member of a cluster restored from the backup. The restore is refused if members of the
old cluster are reachable. If any are running but unreachable, there will be two clusters.

Do you want to proceed? (yes/no): `

// openBackup opens a backup file. Reading it from stdin requires yes, because stdin cannot also answer the prompt.
func openBackup(a *cli.App, path string, yes bool) (io.ReadCloser, error) {
	if cli.IsStream(path, a.Stdin) {
		if err := a.RequirePipedStdin("backup"); err != nil {
			return nil, err
		}
		if !yes {
			return nil, errStdinIsTaken("backup")
		}
		return io.NopCloser(a.Stdin), nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if info, err := file.Stat(); err == nil && info.IsDir() {
		return nil, errors.Join(notAFileError(path), file.Close())
	}
	return file, nil
}

func errStdinIsTaken(by string) error {
	return api.Errorf(api.BadRequest, "Cannot prompt for confirmation while reading the %s from stdin", by).
		WithHint("add --yes if this server may become the only member of a restored cluster")
}

// restore asks for confirmation, restores a backup, and reports the result.
func (f *restoreFlags) restore(ctx context.Context, a *cli.App, backup io.Reader) (api.ClusterRestored, error) {
	if !f.yes {
		answer, err := a.Prompter().Line(ctx, restoreQuestion)
		if err != nil && !errors.Is(err, io.EOF) {
			return api.ClusterRestored{}, err
		}
		if !strings.EqualFold(answer, "yes") {
			return api.ClusterRestored{}, api.Errorf(api.BadRequest, "Restore aborted")
		}
	}
	done, err := a.ConnectLocal().RestoreWithPools(ctx, backup, f.name, f.address, f.pools)
	if err == nil {
		f.report(a, done)
	}
	return done, err
}

func (f *restoreFlags) report(a *cli.App, done api.ClusterRestored) {
	restored := strconv.Quote(done.ServerName)
	if done.Address == "" {
		restored = "a standalone server"
		if f.name != "" || f.address != "" {
			a.Warnf("--name and --address have no effect, because the backup is of a standalone server")
		}
	}
	a.Infof("Restored %s from the backup of %s.", restored, a.FormatTime(done.CreatedAt))
	if len(done.Forgotten) > 0 {
		a.Infof("Dropped members: %s. Rejoin each with its instances and volumes: incus cluster replace NAME", strings.Join(done.Forgotten, ", "))
	}
	if len(done.RevokedTokens) > 0 {
		a.Infof("Revoked join tokens: %s. Issue new ones with: incus cluster add NAME", strings.Join(done.RevokedTokens, ", "))
	}
	if len(done.RevokedClientTokens) > 0 {
		a.Infof("Revoked certificate add tokens: %s. Issue new ones with: incus config trust add NAME", strings.Join(done.RevokedClientTokens, ", "))
	}
	if len(done.Certificates) > 0 {
		a.Infof("These certificates from the backup are trusted. Remove any that were revoked since: incus config trust remove FINGERPRINT")
		for _, c := range done.Certificates {
			a.Infof("  %s  %s  %s", c.Fingerprint, c.Type, c.Name)
		}
	}
	reportMissingData(a, done)
}

// reportMissingData lists what keeps the restored instances from running.
func reportMissingData(a *cli.App, done api.ClusterRestored) {
	if len(done.WithoutData) > 0 {
		a.Infof("These instances and volumes have no data on this server:")
		for _, r := range done.WithoutData {
			if done.Address == "" {
				a.Infof("  %s", r)
			} else {
				a.Infof("  %s (%s)", r, r.Location)
			}
		}
		a.Infof(`Unless their disks return, restore them with "incus backup restore --missing", or from exports with ` +
			`"incus storage volume import" and "incus import".`)
	}
	for _, problem := range done.Problems {
		a.Warnf("%s", problem)
	}
}
