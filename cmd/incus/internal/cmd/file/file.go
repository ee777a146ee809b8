// Package file implements "incus file" and "incus storage volume file".
package file

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/pkg/sftp"
	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// sftpSessions caches the SFTP sessions of one command.
type sftpSessions struct {
	tree *tree
	open map[string]*sftp.Client // by the part of the argument before the path
}

// withSessions calls do and then closes the sessions that it opened.
func withSessions(ctx context.Context, t *tree, do func(*sftpSessions) error) error {
	r := &sftpSessions{tree: t, open: map[string]*sftp.Client{}}
	defer func() {
		for _, files := range r.open {
			files.Close()
		}
	}()
	err := do(r)
	var netErr *net.OpError
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, sftp.ErrSSHFxConnectionLost), errors.As(err, &netErr) && netErr.Op != "dial":
		return t.errClosed()
	}
	return withoutStatusCode(err)
}

// withoutStatusCode replaces the text `sftp: "MESSAGE" (SSH_FX_FAILURE)` in an error by the server's message.
func withoutStatusCode(err error) error {
	status, ok := errors.AsType[*sftp.StatusError](err)
	if !ok {
		return err
	}
	var message string
	if _, scanErr := fmt.Sscanf(status.Error(), "sftp: %q", &message); scanErr != nil || message == "" {
		return err
	}
	return errors.New(strings.Replace(err.Error(), status.Error(), message, 1))
}

func (t *tree) errClosed() error {
	return api.Errorf(api.Unavailable, "The file transfer connection closed unexpectedly").WithHint("%s", t.closedHint)
}

// resolve parses "[remote:]instance/path" or "volume/path", and returns an SFTP client and the path. The path has a trailing slash if the
// argument can only name a directory.
func (r *sftpSessions) resolve(ctx context.Context, arg string) (*sftp.Client, string, error) {
	instance, rest, hasPath := strings.Cut(arg, "/")
	if !hasPath || instance == "" {
		return nil, "", api.Errorf(api.BadRequest, "Invalid path %s", arg).WithHint("name %s and a path in it: %s/etc/hosts", r.tree.noun, r.tree.sample)
	}
	if name, hasColon := strings.CutSuffix(instance, ":"); hasColon && !r.tree.isRemote(name) { // the syntax of scp and docker cp
		return nil, "", api.Errorf(api.BadRequest, "Invalid path %s", arg).WithHint("write the path without a colon: %s/%s", name, rest)
	}
	remotePath := path.Clean("/" + rest)
	if (strings.HasSuffix(arg, "/") || meansContents(arg)) && remotePath != "/" {
		remotePath += "/"
	}
	if err := r.connect(ctx, instance); err != nil {
		return nil, "", err
	}
	return r.open[instance], remotePath, nil
}

// connect opens the session of an instance or a volume, unless it is open.
func (r *sftpSessions) connect(ctx context.Context, name string) error {
	if r.open[name] != nil {
		return nil
	}
	conn, err := r.tree.open(ctx, name)
	if err != nil {
		return err
	}
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		conn.Close()
		return fmt.Errorf("open the files of %s: %w", name, err)
	}
	r.open[name] = files
	return nil
}

// IsWithin reports whether the clean, absolute path name is dir, or is beneath it.
func IsWithin(name, dir string) bool { return dir == "/" || strings.HasPrefix(name+"/", dir+"/") }

// attrs are the owner and mode of a file. A negative value leaves that attribute unchanged.
type attrs struct{ uid, gid, mode int }

// keepAttrs leaves all attributes unchanged.
var keepAttrs = attrs{-1, -1, -1}

// withDefaults fills the negative values of o from other.
func (o attrs) withDefaults(other attrs) attrs {
	for field, fallback := range map[*int]int{&o.uid: other.uid, &o.gid: other.gid, &o.mode: other.mode} {
		if *field < 0 {
			*field = fallback
		}
	}
	return o
}

// attrFlags are the flags --uid, --gid and --mode.
type attrFlags struct {
	uid, gid int
	mode     string
}

func (f *attrFlags) register(cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.uid, "uid", -1, "Set the owner to the user `ID` that containers see")
	cmd.Flags().IntVar(&f.gid, "gid", -1, "Set the group to the group `ID` that containers see")
	cmd.Flags().StringVar(&f.mode, "mode", "", "Set the permissions to `MODE`, such as 0644")
}

func (f *attrFlags) parse() (attrs, error) {
	o := attrs{f.uid, f.gid, -1}
	if f.mode == "" {
		return o, nil
	}
	mode, err := strconv.ParseUint(f.mode, 8, 12)
	if err != nil {
		return o, api.Errorf(api.BadRequest, "Invalid mode %q", f.mode).WithHint("a mode has octal digits, such as 0644")
	}
	o.mode = int(mode)
	return o, nil
}

// setAttrs sets the owner and mode of a file in an instance. It skips a redundant chown, which would need permission.
func setAttrs(files *sftp.Client, remotePath string, o attrs) error {
	if o.uid >= 0 || o.gid >= 0 {
		info, err := files.Stat(remotePath)
		if err != nil {
			return err
		}
		current := keepAttrs
		if stat, ok := info.Sys().(*sftp.FileStat); ok {
			current = attrs{int(stat.UID), int(stat.GID), -1}
		}
		if to := o.withDefaults(current); to.uid != current.uid || to.gid != current.gid {
			if err := files.Chown(remotePath, to.uid, to.gid); err != nil {
				return fmt.Errorf("change the owner of %s: %w", remotePath, err)
			}
		}
	}
	if o.mode >= 0 {
		if err := files.Chmod(remotePath, fileMode(o.mode)); err != nil {
			return fmt.Errorf("change the mode of %s: %w", remotePath, err)
		}
	}
	return nil
}

// fileMode converts Unix permission bits to an os.FileMode.
func fileMode(mode int) os.FileMode {
	p := os.FileMode(mode) & os.ModePerm
	for bit, is := range map[int]os.FileMode{0o4000: os.ModeSetuid, 0o2000: os.ModeSetgid, 0o1000: os.ModeSticky} {
		if mode&bit != 0 {
			p |= is
		}
	}
	return p
}

// mkdirAll creates a directory and its missing parents, with the owner in o.
func mkdirAll(files *sftp.Client, remotePath string, o attrs) error {
	info, err := files.Stat(remotePath)
	switch {
	case err == nil && info.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%s is not a directory", remotePath)
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	if err := mkdirAll(files, path.Dir(remotePath), o); err != nil {
		return err
	}
	if err := files.Mkdir(remotePath); err != nil {
		return err
	}
	return setAttrs(files, remotePath, attrs{o.uid, o.gid, 0o755})
}

// statRemote stats a file in an instance, following a symlink if follow is set.
func statRemote(files *sftp.Client, remotePath string, follow bool) (os.FileInfo, error) {
	stat := files.Lstat
	if follow {
		stat = files.Stat
	}
	info, err := stat(remotePath)
	return info, withPath(remotePath, err)
}

// withPath adds the path to the SFTP errors that lack it.
func withPath(remotePath string, err error) error {
	if err == os.ErrNotExist || err == os.ErrPermission {
		return fmt.Errorf("%s: %w", remotePath, err)
	}
	return err
}

// isDir reports whether remotePath is a directory or a symlink to one.
func isDir(files *sftp.Client, remotePath string) bool {
	info, err := files.Stat(remotePath)
	return err == nil && info.IsDir()
}

// replaceSymlink creates a symlink, replacing an existing symlink or file.
func replaceSymlink(files *sftp.Client, target, remotePath string) error {
	err := files.Symlink(target, remotePath)
	if err == nil {
		return nil
	}
	info, statErr := files.Lstat(remotePath)
	if statErr != nil || info.IsDir() {
		return fmt.Errorf("link %s: %w", remotePath, err)
	}
	if err := files.Remove(remotePath); err != nil {
		return err
	}
	return files.Symlink(target, remotePath)
}

func createCommand(t *tree) *cobra.Command {
	var flags attrFlags
	var kind string
	var parents, force bool
	cmd := &cobra.Command{
		Use: "create " + t.argument + "/<path> [<link target>]", Short: "Create an empty file, a directory or a symbolic link in " + t.noun,
		Long:    "Create an empty file, a directory or a symbolic link in " + t.noun + ".\n\nA path with a trailing slash is a directory.",
		Example: t.examples("create @/srv/empty", "create -p @/srv/www/", "create --type symlink @/srv/current /srv/v2"),
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if strings.HasSuffix(args[0], "/") {
				kind = "directory"
			}
			switch {
			case kind != "file" && kind != "symlink" && kind != "directory":
				return api.Errorf(api.BadRequest, "Invalid type %q", kind).WithHint("use file, symlink or directory")
			case len(args) == 2 && kind != "symlink":
				return api.Errorf(api.BadRequest, `Symlink target path can only be used for type "symlink"`)
			case len(args) == 1 && kind == "symlink":
				return api.Errorf(api.BadRequest, "Missing target of the link").WithHint("usage: %s", cmd.UseLine())
			}
			o, err := flags.parse()
			if err != nil {
				return err
			}
			return withSessions(cmd.Context(), t, func(r *sftpSessions) error {
				files, remotePath, err := r.resolve(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				remotePath = path.Clean(remotePath)
				if _, err := files.Lstat(remotePath); err == nil && !force {
					return api.Errorf(api.Conflict, "%s already exists", remotePath).WithHint("--force replaces it")
				}
				if parents {
					if err := mkdirAll(files, path.Dir(remotePath), attrs{max(o.uid, 0), max(o.gid, 0), -1}); err != nil {
						return err
					}
				}
				switch kind {
				case "symlink":
					return replaceSymlink(files, args[1], remotePath)
				case "directory":
					if !isDir(files, remotePath) {
						if err := files.Mkdir(remotePath); err != nil {
							return withPath(remotePath, err)
						}
					}
					return setAttrs(files, remotePath, o.withDefaults(attrs{0, 0, 0o755}))
				}
				return writeFile(files, remotePath, strings.NewReader(""), o.withDefaults(attrs{0, 0, 0o644}))
			})
		},
	}
	flags.register(cmd)
	cmd.Flags().StringVarP(&kind, "type", "t", "file", "`TYPE` to create: file, symlink or directory")
	cmd.Flags().BoolVarP(&parents, "create-dirs", "p", false, "Create missing parent directories")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Replace an existing file")
	cli.MustCompleteFlag(cmd, "type", cobra.FixedCompletions([]string{"file", "symlink", "directory"}, cli.NoFiles))
	return cmd
}

func deleteCommand(t *tree) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "delete " + t.argument + "/<path>...", Aliases: []string{"rm"}, Short: "Delete files in " + t.noun,
		Example: t.examples("delete @/srv/old.txt", "delete -f @/srv/www"),
		Args:    cli.ArgsRange(1, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withSessions(cmd.Context(), t, func(r *sftpSessions) error {
				var errs []error
				for _, arg := range args {
					files, remotePath, err := r.resolve(cmd.Context(), arg)
					remotePath = path.Clean(remotePath)
					switch {
					case err != nil:
					case force:
						err = files.RemoveAll(remotePath)
					default:
						err = files.Remove(remotePath)
					}
					errs = append(errs, withPath(remotePath, err))
				}
				return errors.Join(errs...)
			})
		},
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Delete directories recursively")
	return cmd
}

func editCommand(t *tree) *cobra.Command {
	return &cobra.Command{
		Use: "edit " + t.argument + "/<path>", Short: "Edit a file in " + t.noun,
		Long: "Edit a file in " + t.noun + ".\n\n" +
			"The file keeps its owner and mode. If stdin is not a terminal, the new content is read from it.",
		Example: t.examples("edit @/etc/hosts", "edit @/etc/hosts < hosts"),
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withSessions(cmd.Context(), t, func(r *sftpSessions) error {
				files, remotePath, err := r.resolve(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				info, err := statRemote(files, remotePath, true)
				if err != nil {
					return err
				}
				if !info.Mode().IsRegular() {
					return fmt.Errorf("'%s' isn't a supported file type", remotePath)
				}
				if !t.app.StdinIsTerminal {
					return writeFile(files, remotePath, t.app.Stdin, keepAttrs)
				}
				file, err := files.Open(remotePath)
				if err != nil {
					return err
				}
				defer file.Close()
				text, err := io.ReadAll(file)
				if err != nil {
					return err
				}
				changed, err := t.app.RunEditor(cmd.Context(), text)
				if err != nil || string(changed) == string(text) {
					return err
				}
				return writeFile(files, remotePath, strings.NewReader(string(changed)), keepAttrs)
			})
		},
	}
}

// writeFile writes and syncs a file in an instance.
func writeFile(files *sftp.Client, remotePath string, from io.Reader, o attrs) error {
	return storeFile(files, remotePath, from, o, canSync(files))
}

// canSync is false for a server whose SFTP lacks the extension, such as Incus.
func canSync(files *sftp.Client) bool {
	_, ok := files.HasExtension("fsync@openssh.com")
	return ok
}

// syncSession syncs all files that a session has written, which is what the server does for a directory.
func syncSession(files *sftp.Client) error {
	if !canSync(files) {
		return nil
	}
	root, err := files.Open("/")
	if err == nil {
		err = cmp.Or(root.Sync(), root.Close())
	}
	if err != nil {
		return fmt.Errorf("write the files to the disk: %w", err)
	}
	return nil
}

// storeFile writes a file in an instance. It sets owner and mode before the content, so that the content is never
// exposed with other permissions.
func storeFile(files *sftp.Client, remotePath string, from io.Reader, o attrs, sync bool) error {
	file, err := files.OpenFile(remotePath, os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return fmt.Errorf("write %s: %w", remotePath, err)
	}
	err = setAttrs(files, remotePath, o)
	if err == nil {
		if _, err = file.ReadFromWithConcurrency(from, 0); err == nil && sync {
			err = file.Sync()
		}
		if err != nil {
			err = fmt.Errorf("write %s: %w", remotePath, err)
		}
	}
	return cmp.Or(err, file.Close())
}
