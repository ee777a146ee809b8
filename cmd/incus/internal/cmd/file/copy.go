package file

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pkg/sftp"
	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// copyFlags are those that push and pull have in common.
type copyFlags struct {
	recursive, parents            bool
	never, followNamed, followAll bool
}

func (f *copyFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVarP(&f.recursive, "recursive", "r", false, "Copy folders with all that is in them")
	flags.BoolVarP(&f.parents, "create-dirs", "p", false, "Create the folders that are missing above the target")
	flags.BoolVarP(&f.never, "no-dereference", "P", false, "Copy links as links")
	flags.BoolVarP(&f.followNamed, "follow", "H", false, "Copy what the named links lead to, and links in folders as links")
	flags.BoolVarP(&f.followAll, "dereference", "L", false, "Copy what links lead to")
	cmd.MarkFlagsMutuallyExclusive("no-dereference", "follow", "dereference")
}

// follows reports whether to copy what a link leads to. Named links are those on the command line.
func (f *copyFlags) follows(named bool) bool {
	return f.followAll || named && (f.followNamed || !f.recursive && !f.never)
}

// meansContents reports whether a source ends in "." or "..". As with cp, its contents are then copied into the target
// directory itself.
func meansContents(source string) bool {
	base := path.Base(source)
	return base == "." || base == ".."
}

// statLocal describes a local source, following a symlink if the flags say so. The kernel follows it anyway if the
// path ends in a slash.
func (f *copyFlags) statLocal(source string, named bool) (os.FileInfo, error) {
	if f.follows(named) {
		return os.Stat(source)
	}
	return os.Lstat(source)
}

func notCopied(name string) error { return fmt.Errorf("'%s' isn't a supported file type", name) }

func pushCommand(a *cli.App) *cobra.Command {
	var flags copyFlags
	var to ownedFlags
	cmd := &cobra.Command{
		Use: "push <source>... [<remote>:]<instance>/<path>", Short: "Copy files into an instance",
		Long: "Copy files into an instance, which may run or not.\n\nThe source - is stdin, and DIRECTORY/. is a directory's contents. Copies have the owner and mode of\n" +
			"the source. With -r, --uid and --gid apply to the whole tree, and --mode to its top directory.",
		Example: "  incus file push index.html web1/srv/www/\n  incus file push -r site web1/srv/\n  date | incus file push - web1/tmp/date",
		Args:    cli.ArgsRange(2, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := to.owned()
			if err != nil {
				return err
			}
			return withFiles(cmd.Context(), a, func(r *reached) error {
				sources := args[:len(args)-1]
				if err := flags.checkFolders(sources); err != nil {
					return err
				}
				files, where, err := r.find(cmd.Context(), args[len(args)-1])
				if err != nil {
					return err
				}
				p := push{a, files, flags}
				return p.all(sources, where, o)
			})
		},
	}
	flags.add(cmd)
	to.add(cmd)
	return cmd
}

// checkFolders refuses folders without --recursive before anything is copied.
func (f *copyFlags) checkFolders(sources []string) error {
	for _, source := range sources {
		if info, err := f.statLocal(source, true); source != "-" && err == nil && info.IsDir() && !f.recursive {
			return errors.New("--recursive/-r is required when pushing directories")
		}
	}
	return nil
}

// push copies files of this machine into an instance.
type push struct {
	app   *cli.App
	files *sftp.Client
	flags copyFlags
}

func (p push) all(sources []string, where string, o owned) error {
	into := strings.HasSuffix(where, "/")
	where = path.Clean(where)
	if isFolder(p.files, where) {
		into = true
	} else if len(sources) > 1 && !(into && p.flags.parents) {
		return errors.New("Missing target directory")
	}
	var errs []error
	for _, source := range sources {
		target := where
		if into && !meansContents(source) {
			target = path.Join(where, filepath.Base(source))
		}
		if source == "-" {
			if into {
				return api.Errorf(api.BadRequest, "%s is a directory, and stdin has no name", where).WithHint("name the file that it becomes")
			}
			errs = append(errs, p.prepare(target, o), p.file("stdin", target, p.app.Stdin, 0, o))
			continue
		}
		errs = append(errs, p.one(source, target, o, nil))
	}
	return errors.Join(errs...)
}

// prepare makes the folders above a target, if the user wants that.
func (p push) prepare(target string, o owned) error {
	if !p.flags.parents {
		return nil
	}
	return makeFolders(p.files, path.Dir(target), o)
}

// one copies a file, directory or symlink. above lists its ancestors within the copy; it is nil for a source named on
// the command line, which may also be a pipe or device.
func (p push) one(source, target string, requested owned, above []os.FileInfo) error {
	named := above == nil
	info, err := p.flags.statLocal(source, named)
	if err != nil {
		return err
	}
	o, mode := requested, info.Mode().Perm()
	if info.Mode()&os.ModeDevice != 0 {
		mode &^= 0o022 // a copy of /dev/null must not be world-writable
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		o = o.or(owned{int(stat.Uid), int(stat.Gid), int(mode)})
	}
	if named {
		if err := p.prepare(target, o); err != nil {
			return err
		}
	}
	switch {
	case info.Mode()&os.ModeSymlink != 0:
		to, err := os.Readlink(source)
		if err != nil {
			return err
		}
		return makeLink(p.files, to, target)
	case info.IsDir():
		return p.directory(source, target, info, o, requested, above)
	case info.Mode()&os.ModeSocket != 0, !info.Mode().IsRegular() && !named: // a pipe in a tree would block forever
		return notCopied(source)
	}
	file, err := os.Open(source)
	if err != nil {
		return err
	}
	defer file.Close()
	return p.file(source, target, file, info.Size(), o)
}

func (p push) file(name, target string, from io.Reader, size int64, o owned) error {
	progress := p.app.NewTransfer(fmt.Sprintf("Pushing %s to %s", name, target), size)
	defer progress.Clear()
	return writeInto(p.files, target, io.TeeReader(from, progress), o)
}

// directory copies a tree. Its top gets o, and the entries get the requested owner.
func (p push) directory(source, target string, info os.FileInfo, o, requested owned, above []os.FileInfo) error {
	for _, other := range above {
		if os.SameFile(info, other) {
			return fmt.Errorf("%s leads back to a directory that it is in", source)
		}
	}
	if !isFolder(p.files, target) {
		if err := p.files.Mkdir(target); err != nil {
			return fmt.Errorf("create %s: %w", target, err)
		}
	} else if meansContents(source) {
		o = requested // "push -r . c/tmp" must not change who can use /tmp
	}
	if err := own(p.files, target, o); err != nil {
		return err
	}
	entries, err := os.ReadDir(source)
	errs := []error{err}
	requested.mode, above = -1, append(slices.Clip(above), info)
	for _, entry := range entries {
		from := strings.TrimSuffix(source, "/") + "/" + entry.Name() // Join would resolve "link/.." lexically
		errs = append(errs, p.one(from, path.Join(target, entry.Name()), requested, above))
	}
	return errors.Join(errs...)
}

func pullCommand(a *cli.App) *cobra.Command {
	var flags copyFlags
	cmd := &cobra.Command{
		Use: "pull [<remote>:]<instance>/<path>... <target>", Short: "Copy files out of an instance",
		Long:    "Copy files out of an instance, which may run or not.\n\nThe target - is stdout, and DIRECTORY/. is a directory's contents. Copies have the mode of the\nsource, and belong to you.",
		Example: "  incus file pull web1/etc/hosts .\n  incus file pull -r web1/srv/www site\n  incus file pull web1/etc/hosts -",
		Args:    cli.ArgsRange(2, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withFiles(cmd.Context(), a, func(r *reached) error {
				return pullAll(cmd.Context(), a, r, args[:len(args)-1], args[len(args)-1], flags)
			})
		},
	}
	flags.add(cmd)
	return cmd
}

func pullAll(ctx context.Context, a *cli.App, r *reached, sources []string, target string, flags copyFlags) error {
	into := false
	if target == "-" {
		if flags.never {
			return errors.New("--no-dereference/-P cannot be used together with stdout as a target")
		}
		flags.followNamed = true
	} else {
		if flags.parents {
			if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil { // all of it if it ends with a slash
				return err
			}
		}
		info, err := os.Stat(target)
		into = err == nil && info.IsDir()
		switch {
		case into:
		case len(sources) > 1:
			return errors.New("More than one file to download, but target is not a directory")
		case strings.HasSuffix(target, "/"):
			return fmt.Errorf("%s is not a directory", target)
		}
	}
	var errs []error
	for _, source := range sources {
		files, where, err := r.find(ctx, source)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		errs = append(errs, pull{a, files, flags}.named(where, target, into, meansContents(source)))
	}
	return errors.Join(errs...)
}

// pull copies files of an instance to this machine. The instance is not trusted: whatever names and links it has,
// nothing is written outside of the target.
type pull struct {
	app   *cli.App
	files *sftp.Client
	flags copyFlags
}

// named copies a source from the command line to target, or into it. See meansContents for contents.
func (p pull) named(where, target string, into, contents bool) error {
	wantsDir := strings.HasSuffix(where, "/")
	where = path.Clean(where)
	info, err := statRemote(p.files, where, wantsDir || p.flags.follows(true))
	if err != nil {
		return err
	}
	if wantsDir && !info.IsDir() {
		return fmt.Errorf("%s is not a directory", where)
	}
	merge := into && (contents || where == "/") // the target directory keeps its mode
	if into && !merge {
		target = filepath.Join(target, path.Base(where))
	}
	if info.IsDir() && !p.flags.recursive {
		return errors.New("--recursive/-r is required when pulling directories")
	}
	if target == "-" {
		if !info.Mode().IsRegular() {
			return notCopied(where)
		}
		return p.content(where, "stdout", info, p.app.Stdout)
	}
	if _, err := os.Stat(target); err == nil && !into && info.Mode().IsRegular() {
		return p.over(where, target, info)
	}
	if !info.IsDir() {
		root, err := os.OpenRoot(filepath.Dir(target))
		if err != nil {
			return err
		}
		defer root.Close()
		return p.one(root, where, filepath.Base(target), info)
	}
	if err := os.Mkdir(target, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	root, err := os.OpenRoot(target)
	if err != nil {
		return err
	}
	defer root.Close()
	if merge {
		return p.entries(root, where, ".", 0)
	}
	return p.directory(root, where, ".", info, 0)
}

// over writes a file over what the user has named. That may be a link to anywhere, or /dev/null.
func (p pull) over(where, target string, info os.FileInfo) error {
	to, err := os.OpenFile(target, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	err = p.content(where, target, info, to)
	if there, statErr := to.Stat(); statErr == nil && there.Mode().IsRegular() {
		err = errors.Join(err, to.Chmod(info.Mode().Perm()))
	}
	return errors.Join(err, to.Close())
}

// one copies a file or a link to a path below root.
func (p pull) one(root *os.Root, where, target string, info os.FileInfo) error {
	switch {
	case info.Mode()&os.ModeSymlink != 0:
		to, err := p.files.ReadLink(where)
		if err != nil {
			return err
		}
		if there, err := root.Lstat(target); err == nil && !there.IsDir() {
			if err := root.Remove(target); err != nil {
				return err
			}
		}
		return root.Symlink(to, target)
	case !info.Mode().IsRegular():
		return notCopied(where)
	}
	file, err := root.OpenFile(target, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	err = p.content(where, filepath.Join(root.Name(), target), info, file)
	return errors.Join(err, file.Chmod(info.Mode().Perm()), file.Close())
}

func (p pull) content(where, target string, info os.FileInfo, to io.Writer) error {
	from, err := p.files.Open(where)
	if err != nil {
		return withPath(where, err)
	}
	defer from.Close()
	progress := p.app.NewTransfer(fmt.Sprintf("Pulling %s from %s", target, where), info.Size())
	defer progress.Clear()
	_, err = from.WriteTo(io.MultiWriter(to, progress))
	return err
}

// deepest is how many folders may be in each other. Links in an instance can lead round in circles.
const deepest = 200

// directory fills target and then sets its mode, which may be read-only.
func (p pull) directory(root *os.Root, where, target string, info os.FileInfo, depth int) error {
	if there, err := root.Stat(target); err != nil || !there.IsDir() {
		return fmt.Errorf("%s is not a directory", filepath.Join(root.Name(), target))
	}
	return errors.Join(p.entries(root, where, target, depth), root.Chmod(target, info.Mode().Perm()))
}

// entries copies the entries of a directory.
func (p pull) entries(root *os.Root, where, target string, depth int) error {
	if depth > deepest {
		return fmt.Errorf("%s has more than %d directories above it", where, deepest)
	}
	entries, err := p.files.ReadDir(where)
	errs := []error{withPath(where, err)}
	for _, entry := range entries {
		name := entry.Name()
		if name != path.Base(name) || !filepath.IsLocal(name) || name == "." {
			errs = append(errs, fmt.Errorf("%s has a file with the impossible name %q", where, name))
			continue
		}
		from, to := path.Join(where, name), filepath.Join(target, name)
		below, err := statRemote(p.files, from, p.flags.follows(false))
		switch {
		case err != nil:
		case below.IsDir():
			if err = root.Mkdir(to, 0o700); err == nil || errors.Is(err, os.ErrExist) {
				err = p.directory(root, from, to, below, depth+1)
			}
		default:
			err = p.one(root, from, to, below)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
