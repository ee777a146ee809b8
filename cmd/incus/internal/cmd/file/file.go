// Package file implements "incus file".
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

func NewCommand(a *cli.App) *cobra.Command {
	mount := &cobra.Command{
		Use: "mount", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return api.Errorf(api.NotImplemented, "This version cannot mount the files of an instance").WithHint("copy them: incus file pull -r INSTANCE/PATH .")
		},
	}
	return cli.NewGroup("file", "Copy, change and delete files of instances",
		createCommand(a), deleteCommand(a), editCommand(a), pullCommand(a), pushCommand(a), mount)
}

// reached has the files of the instances that one command works with.
type reached struct {
	app  *cli.App
	open map[string]*sftp.Client // by the instance, as the user has written it
}

// withFiles calls do, and closes what was opened afterwards.
func withFiles(ctx context.Context, a *cli.App, do func(*reached) error) error {
	r := &reached{a, map[string]*sftp.Client{}}
	defer func() {
		for _, files := range r.open {
			files.Close()
		}
	}()
	err := do(r)
	var broken *net.OpError
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, sftp.ErrSSHFxConnectionLost), errors.As(err, &broken) && broken.Op != "dial":
		return api.Errorf(api.Unavailable, "The connection to the files has ended before all was done").
			WithHint("the instance was stopped, started or deleted meanwhile, or its server was; see incus list")
	}
	return err
}

// find returns the files and the path that "[remote:]instance/path" names. The path ends in a slash if the argument
// can only name a directory.
func (r *reached) find(ctx context.Context, arg string) (*sftp.Client, string, error) {
	instance, rest, hasPath := strings.Cut(arg, "/")
	if !hasPath || instance == "" {
		return nil, "", api.Errorf(api.BadRequest, "Invalid path %s", arg).WithHint("name the instance and a path in it: web1/etc/hosts")
	}
	where := path.Clean("/" + rest)
	if (strings.HasSuffix(arg, "/") || meansContents(arg)) && where != "/" {
		where += "/"
	}
	if files := r.open[instance]; files != nil {
		return files, where, nil
	}
	c, name, err := r.app.ConnectInstance(instance)
	if err != nil {
		return nil, "", err
	}
	conn, err := c.Files(ctx, name)
	if err != nil {
		return nil, "", err
	}
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		conn.Close()
		return nil, "", fmt.Errorf("open the files of %s: %w", instance, err)
	}
	r.open[instance] = files
	return files, where, nil
}

// owned says to whom a new file belongs and who may use it. What is negative stays as it is.
type owned struct{ uid, gid, mode int }

// whoever is what an existing file is given when the user says nothing.
var whoever = owned{-1, -1, -1}

// or returns what o says, and what other says where o says nothing.
func (o owned) or(other owned) owned {
	for mine, theirs := range map[*int]int{&o.uid: other.uid, &o.gid: other.gid, &o.mode: other.mode} {
		if *mine < 0 {
			*mine = theirs
		}
	}
	return o
}

// ownedFlags are the flags --uid, --gid and --mode.
type ownedFlags struct {
	uid, gid int
	mode     string
}

func (f *ownedFlags) add(cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.uid, "uid", -1, "Give it to the user with this `ID` in the instance")
	cmd.Flags().IntVar(&f.gid, "gid", -1, "Give it to the group with this `ID` in the instance")
	cmd.Flags().StringVar(&f.mode, "mode", "", "Set its permissions to `MODE`, such as 0644")
}

func (f *ownedFlags) owned() (owned, error) {
	o := owned{f.uid, f.gid, -1}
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

// own gives a file of an instance its owner and mode. Something that is left alone needs no right to change it.
func own(files *sftp.Client, where string, o owned) error {
	if o.uid >= 0 || o.gid >= 0 {
		info, err := files.Stat(where)
		if err != nil {
			return err
		}
		now := whoever
		if stat, ok := info.Sys().(*sftp.FileStat); ok {
			now = owned{int(stat.UID), int(stat.GID), -1}
		}
		if to := o.or(now); to.uid != now.uid || to.gid != now.gid {
			if err := files.Chown(where, to.uid, to.gid); err != nil {
				return fmt.Errorf("change the owner of %s: %w", where, err)
			}
		}
	}
	if o.mode >= 0 {
		if err := files.Chmod(where, permissions(o.mode)); err != nil {
			return fmt.Errorf("change the mode of %s: %w", where, err)
		}
	}
	return nil
}

// permissions turns the digits of a mode into Go's form.
func permissions(mode int) os.FileMode {
	p := os.FileMode(mode) & os.ModePerm
	for bit, is := range map[int]os.FileMode{0o4000: os.ModeSetuid, 0o2000: os.ModeSetgid, 0o1000: os.ModeSticky} {
		if mode&bit != 0 {
			p |= is
		}
	}
	return p
}

// makeFolders makes a folder and those above it, where they are missing. New ones belong to the owner in o.
func makeFolders(files *sftp.Client, where string, o owned) error {
	info, err := files.Stat(where)
	switch {
	case err == nil && info.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%s is not a directory", where)
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	if err := makeFolders(files, path.Dir(where), o); err != nil {
		return err
	}
	if err := files.Mkdir(where); err != nil {
		return err
	}
	return own(files, where, owned{o.uid, o.gid, 0o755})
}

// statRemote describes a file in an instance, or with follow the target of a symlink.
func statRemote(files *sftp.Client, where string, follow bool) (os.FileInfo, error) {
	stat := files.Lstat
	if follow {
		stat = files.Stat
	}
	info, err := stat(where)
	return info, withPath(where, err)
}

// withPath adds the path to the SFTP errors that lack it.
func withPath(where string, err error) error {
	if err == os.ErrNotExist || err == os.ErrPermission {
		return fmt.Errorf("%s: %w", where, err)
	}
	return err
}

// isFolder reports whether there is a folder, or a link to one.
func isFolder(files *sftp.Client, where string) bool {
	info, err := files.Stat(where)
	return err == nil && info.IsDir()
}

// makeLink makes a link, in place of another one or of a file.
func makeLink(files *sftp.Client, target, where string) error {
	err := files.Symlink(target, where)
	if err == nil {
		return nil
	}
	info, statErr := files.Lstat(where)
	if statErr != nil || info.IsDir() {
		return fmt.Errorf("link %s: %w", where, err)
	}
	if err := files.Remove(where); err != nil {
		return err
	}
	return files.Symlink(target, where)
}

func createCommand(a *cli.App) *cobra.Command {
	var flags ownedFlags
	var kind string
	var parents, force bool
	cmd := &cobra.Command{
		Use: "create [<remote>:]<instance>/<path> [<link target>]", Short: "Create an empty file, a folder or a link in an instance",
		Example: "  incus file create web1/srv/empty\n  incus file create -p web1/srv/www/\n  incus file create --type symlink web1/srv/current /srv/v2",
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
			o, err := flags.owned()
			if err != nil {
				return err
			}
			return withFiles(cmd.Context(), a, func(r *reached) error {
				files, where, err := r.find(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				where = path.Clean(where)
				if _, err := files.Lstat(where); err == nil && !force {
					return api.Errorf(api.Conflict, "%s already exists", where).WithHint("--force replaces it")
				}
				if parents {
					if err := makeFolders(files, path.Dir(where), owned{max(o.uid, 0), max(o.gid, 0), -1}); err != nil {
						return err
					}
				}
				switch kind {
				case "symlink":
					return makeLink(files, args[1], where)
				case "directory":
					if !isFolder(files, where) {
						if err := files.Mkdir(where); err != nil {
							return withPath(where, err)
						}
					}
					return own(files, where, o.or(owned{0, 0, 0o755}))
				}
				return writeInto(files, where, strings.NewReader(""), o.or(owned{0, 0, 0o644}))
			})
		},
	}
	flags.add(cmd)
	cmd.Flags().StringVarP(&kind, "type", "t", "file", "Create a `KIND`: file, symlink or directory")
	cmd.Flags().BoolVarP(&parents, "create-dirs", "p", false, "Create the folders above it, too")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Replace what is there")
	cli.MustCompleteFlag(cmd, "type", cobra.FixedCompletions([]string{"file", "symlink", "directory"}, cli.NoFiles))
	return cmd
}

func deleteCommand(a *cli.App) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "delete [<remote>:]<instance>/<path>...", Aliases: []string{"rm"}, Short: "Delete files in instances",
		Example: "  incus file delete web1/srv/old.txt\n  incus file delete -f web1/srv/www",
		Args:    cli.ArgsRange(1, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withFiles(cmd.Context(), a, func(r *reached) error {
				var errs []error
				for _, arg := range args {
					files, where, err := r.find(cmd.Context(), arg)
					switch where = path.Clean(where); {
					case err != nil:
					case force:
						err = files.RemoveAll(where)
					default:
						err = files.Remove(where)
					}
					errs = append(errs, withPath(where, err))
				}
				return errors.Join(errs...)
			})
		},
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Delete folders with all that is in them")
	return cmd
}

func editCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "edit [<remote>:]<instance>/<path>", Short: "Edit a file of an instance",
		Long:    "Edit a file of an instance.\n\nIt keeps its owner and mode. If stdin is no terminal, the new content is read from there.",
		Example: "  incus file edit web1/etc/hosts\n  incus file edit web1/etc/hosts < hosts",
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withFiles(cmd.Context(), a, func(r *reached) error {
				files, where, err := r.find(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				info, err := statRemote(files, where, true)
				if err != nil {
					return err
				}
				if !info.Mode().IsRegular() {
					return fmt.Errorf("'%s' isn't a supported file type", where)
				}
				if !a.StdinIsTerminal {
					return writeInto(files, where, a.Stdin, whoever)
				}
				file, err := files.Open(where)
				if err != nil {
					return err
				}
				defer file.Close()
				text, err := io.ReadAll(file)
				if err != nil {
					return err
				}
				changed, err := a.RunEditor(cmd.Context(), text)
				if err != nil || string(changed) == string(text) {
					return err
				}
				return writeInto(files, where, strings.NewReader(string(changed)), whoever)
			})
		},
	}
}

// writeInto writes a file of an instance. Nobody can read it who may not do so afterwards.
func writeInto(files *sftp.Client, where string, from io.Reader, o owned) error {
	file, err := files.OpenFile(where, os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return fmt.Errorf("write %s: %w", where, err)
	}
	err = own(files, where, o)
	if err == nil {
		if _, err = file.ReadFromWithConcurrency(from, 0); err != nil {
			err = fmt.Errorf("write %s: %w", where, err)
		}
	}
	return cmp.Or(err, file.Close())
}
