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

// copyFlags are the flags shared by push and pull.
type copyFlags struct {
	recursive, parents              bool
	noFollow, followArgs, followAll bool
}

func (f *copyFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVarP(&f.recursive, "recursive", "r", false, "Copy directories recursively")
	flags.BoolVarP(&f.parents, "create-dirs", "p", false, "Create missing parent directories of the target")
	flags.BoolVarP(&f.noFollow, "no-dereference", "P", false, "Never follow symbolic links in the source")
	flags.BoolVarP(&f.followArgs, "follow", "H", false, "Follow only the symbolic links given as arguments")
	flags.BoolVarP(&f.followAll, "dereference", "L", false, "Always follow symbolic links in the source")
	cmd.MarkFlagsMutuallyExclusive("no-dereference", "follow", "dereference")
}

// follows reports whether to dereference a symlink. isArg is true for one named on the command line.
func (f *copyFlags) follows(isArg bool) bool {
	return f.followAll || isArg && (f.followArgs || !f.recursive && !f.noFollow)
}

// meansContents reports whether a source ends in "." or "..". As with cp, its contents are then copied into the target
// directory itself.
func meansContents(source string) bool {
	base := path.Base(source)
	return base == "." || base == ".."
}

// statLocal stats a local source, following a symlink if the flags require it. With a trailing slash the kernel always
// follows it.
func (f *copyFlags) statLocal(source string, isArg bool) (os.FileInfo, error) {
	if f.follows(isArg) {
		return os.Stat(source)
	}
	return os.Lstat(source)
}

func unsupportedTypeError(name string) error {
	return fmt.Errorf("'%s' isn't a supported file type", name)
}

func pushCommand(t *tree) *cobra.Command {
	var flags copyFlags
	var to attrFlags
	cmd := &cobra.Command{
		Use: "push <source>... " + t.argument + "/<path>", Short: "Copy files into " + t.noun,
		Long: "Copy files into " + t.noun + ", whether or not it is in use.\n\n" +
			"The source - is stdin, and DIRECTORY/. is the contents of a directory. Copies keep the owner and\n" +
			"mode of the source. With -r, --uid and --gid apply to the whole tree, and --mode to its top\n" +
			"directory.",
		Example: t.examples("push index.html @/srv/www/", "push -r site @/srv/", "push - @/tmp/hosts < hosts"),
		Args:    cli.ArgsRange(2, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := to.parse()
			if err != nil {
				return err
			}
			return withSessions(cmd.Context(), t, func(r *sftpSessions) error {
				sources := args[:len(args)-1]
				if err := flags.checkDirs(sources); err != nil {
					return err
				}
				files, remotePath, err := r.resolve(cmd.Context(), args[len(args)-1])
				if err != nil {
					return err
				}
				p := pusher{t.app, files, flags}
				return p.pushAll(sources, remotePath, o)
			})
		},
	}
	flags.register(cmd)
	to.register(cmd)
	return cmd
}

// checkDirs rejects directories without --recursive before anything is copied.
func (f *copyFlags) checkDirs(sources []string) error {
	for _, source := range sources {
		if info, err := f.statLocal(source, true); source != "-" && err == nil && info.IsDir() && !f.recursive {
			return errors.New("--recursive/-r is required when pushing directories")
		}
	}
	return nil
}

// A pusher copies local files into an instance.
type pusher struct {
	app   *cli.App
	files *sftp.Client
	flags copyFlags
}

func (p pusher) pushAll(sources []string, remotePath string, o attrs) error {
	intoDir := strings.HasSuffix(remotePath, "/")
	remotePath = path.Clean(remotePath)
	if isDir(p.files, remotePath) {
		intoDir = true
	} else if len(sources) > 1 && !(intoDir && p.flags.parents) {
		return errors.New("Missing target directory")
	}
	var errs []error
	for _, source := range sources {
		target := remotePath
		if intoDir && !meansContents(source) {
			target = path.Join(remotePath, filepath.Base(source))
		}
		if source == "-" {
			if intoDir {
				return api.Errorf(api.BadRequest, "%s is a directory, and stdin has no file name", remotePath).WithHint("include the file name in the target")
			}
			errs = append(errs, p.createParents(target, o), p.pushFile("stdin", target, p.app.Stdin, 0, o))
			continue
		}
		errs = append(errs, p.pushPath(source, target, o, nil))
	}
	if p.flags.recursive {
		errs = append(errs, syncSession(p.files))
	}
	return errors.Join(errs...)
}

// createParents creates the parent directories of target if --create-dirs is set.
func (p pusher) createParents(target string, o attrs) error {
	if !p.flags.parents {
		return nil
	}
	return mkdirAll(p.files, path.Dir(target), o)
}

// pushPath copies a file, directory or symlink. ancestors lists its parent directories within the copy; it is nil for a
// source named on the command line, which may also be a pipe or device.
func (p pusher) pushPath(source, target string, requested attrs, ancestors []os.FileInfo) error {
	isArg := ancestors == nil
	info, err := p.flags.statLocal(source, isArg)
	if err != nil {
		return err
	}
	o, mode := requested, info.Mode().Perm()
	if info.Mode()&os.ModeDevice != 0 {
		mode &^= 0o022 // a copy of /dev/null must not be world-writable
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		o = o.withDefaults(attrs{int(stat.Uid), int(stat.Gid), int(mode)})
	}
	if isArg {
		if err := p.createParents(target, o); err != nil {
			return err
		}
	}
	switch {
	case info.Mode()&os.ModeSymlink != 0:
		to, err := os.Readlink(source)
		if err != nil {
			return err
		}
		return replaceSymlink(p.files, to, target)
	case info.IsDir():
		return p.pushDir(source, target, info, o, requested, ancestors)
	case info.Mode()&os.ModeSocket != 0, !info.Mode().IsRegular() && !isArg: // a pipe in a tree would block forever
		return unsupportedTypeError(source)
	}
	file, err := os.Open(source)
	if err != nil {
		return err
	}
	defer file.Close()
	return p.pushFile(source, target, file, info.Size(), o)
}

func (p pusher) pushFile(name, target string, from io.Reader, size int64, o attrs) error {
	progress := p.app.NewTransfer(fmt.Sprintf("Pushing %s to %s", name, target), size)
	defer progress.Clear()
	return storeFile(p.files, target, io.TeeReader(from, progress), o, !p.flags.recursive && canSync(p.files))
}

// pushDir copies a directory recursively. The directory gets o, and its entries get the requested owner.
func (p pusher) pushDir(source, target string, info os.FileInfo, o, requested attrs, ancestors []os.FileInfo) error {
	for _, other := range ancestors {
		if os.SameFile(info, other) {
			return fmt.Errorf("%s is a symbolic link loop", source)
		}
	}
	if !isDir(p.files, target) {
		if err := p.files.Mkdir(target); err != nil {
			return fmt.Errorf("create %s: %w", target, err)
		}
	} else if meansContents(source) {
		o = requested // "push -r . c/tmp" must not change who can use /tmp
	}
	if err := setAttrs(p.files, target, o); err != nil {
		return err
	}
	entries, err := os.ReadDir(source)
	errs := []error{err}
	requested.mode, ancestors = -1, append(slices.Clip(ancestors), info)
	for _, entry := range entries {
		from := strings.TrimSuffix(source, "/") + "/" + entry.Name() // Join would resolve "link/.." lexically
		errs = append(errs, p.pushPath(from, path.Join(target, entry.Name()), requested, ancestors))
	}
	return errors.Join(errs...)
}

func pullCommand(t *tree) *cobra.Command {
	var flags copyFlags
	cmd := &cobra.Command{
		Use: "pull " + t.argument + "/<path>... <target>", Short: "Copy files from " + t.noun,
		Long: "Copy files from " + t.noun + ", whether or not it is in use.\n\n" +
			"The target - is stdout, and DIRECTORY/. is the contents of a directory. Copies keep the mode of the\n" +
			"source and are owned by the current user.",
		Example: t.examples("pull @/etc/hosts .", "pull -r @/srv/www site", "pull @/etc/hosts -"),
		Args:    cli.ArgsRange(2, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withSessions(cmd.Context(), t, func(r *sftpSessions) error {
				return pullAll(cmd.Context(), t.app, r, args[:len(args)-1], args[len(args)-1], flags)
			})
		},
	}
	flags.register(cmd)
	return cmd
}

func pullAll(ctx context.Context, a *cli.App, r *sftpSessions, sources []string, target string, flags copyFlags) error {
	intoDir := false
	if target == "-" {
		if flags.noFollow {
			return errors.New("--no-dereference/-P cannot be used together with stdout as a target")
		}
		flags.followArgs = true
	} else {
		if flags.parents {
			if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil { // includes target itself if it has a trailing slash
				return err
			}
		}
		info, err := os.Stat(target)
		intoDir = err == nil && info.IsDir()
		switch {
		case intoDir:
		case len(sources) > 1:
			return errors.New("More than one file to download, but target is not a directory")
		case strings.HasSuffix(target, "/"):
			return fmt.Errorf("%s is not a directory", target)
		}
	}
	var errs []error
	for _, source := range sources {
		files, remotePath, err := r.resolve(ctx, source)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		errs = append(errs, puller{app: a, files: files, flags: flags}.pullArg(remotePath, target, intoDir, meansContents(source)))
	}
	return errors.Join(errs...)
}

// A puller copies files from an instance to this host. The instance is untrusted: no file name or symlink in it can
// cause a write outside the target.
type puller struct {
	app   *cli.App
	files *sftp.Client
	flags copyFlags
	// inTree is set for the files of a directory, which are synced together.
	inTree bool
}

// pullArg copies a source from the command line to target, or into it. See meansContents for contents.
func (p puller) pullArg(remotePath, target string, intoDir, contents bool) error {
	wantsDir := strings.HasSuffix(remotePath, "/")
	remotePath = path.Clean(remotePath)
	info, err := statRemote(p.files, remotePath, wantsDir || p.flags.follows(true))
	if err != nil {
		return err
	}
	if wantsDir && !info.IsDir() {
		return fmt.Errorf("%s is not a directory", remotePath)
	}
	merge := intoDir && (contents || remotePath == "/") // the target directory keeps its mode
	if intoDir && !merge {
		target = filepath.Join(target, path.Base(remotePath))
	}
	if info.IsDir() && !p.flags.recursive {
		return errors.New("--recursive/-r is required when pulling directories")
	}
	if target == "-" {
		if !info.Mode().IsRegular() {
			return unsupportedTypeError(remotePath)
		}
		return p.download(remotePath, "stdout", info, p.toStdout)
	}
	if _, err := os.Stat(target); err == nil && !intoDir && info.Mode().IsRegular() {
		// The user has named this target, so it may be a symlink to anywhere, or /dev/null.
		return p.download(remotePath, target, info, p.toFile(os.OpenFile, target, info.Mode()))
	}
	if !info.IsDir() {
		root, err := os.OpenRoot(filepath.Dir(target))
		if err != nil {
			return err
		}
		defer root.Close()
		return p.pullFile(root, remotePath, filepath.Base(target), info)
	}
	if err := os.Mkdir(target, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	root, err := os.OpenRoot(target)
	if err != nil {
		return err
	}
	defer root.Close()
	p.inTree = true
	return cli.WriteTree(root, func() error {
		if merge {
			return p.pullEntries(root, remotePath, ".", 0)
		}
		return p.pullDir(root, remotePath, ".", info, 0)
	})
}

// pullFile copies a file or symlink to a path below root.
func (p puller) pullFile(root *os.Root, remotePath, target string, info os.FileInfo) error {
	switch {
	case info.Mode()&os.ModeSymlink != 0:
		to, err := p.files.ReadLink(remotePath)
		if err != nil {
			return err
		}
		if existing, err := root.Lstat(target); err == nil && !existing.IsDir() {
			if err := root.Remove(target); err != nil {
				return err
			}
		}
		return root.Symlink(to, target)
	case !info.Mode().IsRegular():
		return unsupportedTypeError(remotePath)
	}
	return p.download(remotePath, filepath.Join(root.Name(), target), info, p.toFile(root.OpenFile, target, info.Mode()))
}

// A sink opens a local target, calls fill to write its content, and completes it.
type sink func(fill func(io.Writer) error) error

// download copies a regular file. It opens the source first, so that a file which cannot be read leaves the target untouched.
func (p puller) download(remotePath, targetName string, info os.FileInfo, target sink) error {
	from, err := p.files.Open(remotePath)
	if err != nil {
		return withPath(remotePath, err)
	}
	defer from.Close()
	progress := p.app.NewTransfer(fmt.Sprintf("Pulling %s from %s", targetName, remotePath), info.Size())
	defer progress.Clear()
	return target(func(to io.Writer) error {
		_, err := from.WriteTo(io.MultiWriter(to, progress))
		return err
	})
}

func (p puller) toStdout(fill func(io.Writer) error) error {
	if err := fill(p.app.VerbatimStdout()); err != nil {
		return err
	}
	return cli.Sync(p.app.RawStdout())
}

// toFile returns the sink for a local file. Only a regular one gets the mode.
func (p puller) toFile(open func(string, int, os.FileMode) (*os.File, error), name string, mode os.FileMode) sink {
	return func(fill func(io.Writer) error) error {
		to, err := open(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		err = fill(to)
		if err == nil && !p.inTree {
			err = cli.Sync(to)
		}
		if info, statErr := to.Stat(); statErr == nil && info.Mode().IsRegular() {
			err = errors.Join(err, to.Chmod(mode.Perm()))
		}
		return errors.Join(err, to.Close())
	}
}

// maxDepth limits directory nesting, because symlinks in an instance can form cycles.
const maxDepth = 200

// pullDir fills target and then sets its mode, which may be read-only.
func (p puller) pullDir(root *os.Root, remotePath, target string, info os.FileInfo, depth int) error {
	if existing, err := root.Stat(target); err != nil || !existing.IsDir() {
		return fmt.Errorf("%s is not a directory", filepath.Join(root.Name(), target))
	}
	return errors.Join(p.pullEntries(root, remotePath, target, depth), root.Chmod(target, info.Mode().Perm()))
}

// pullEntries copies the entries of a directory.
func (p puller) pullEntries(root *os.Root, remotePath, target string, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("%s is nested more than %d directories deep", remotePath, maxDepth)
	}
	entries, err := p.files.ReadDir(remotePath)
	errs := []error{withPath(remotePath, err)}
	for _, entry := range entries {
		name := entry.Name()
		if name != path.Base(name) || !filepath.IsLocal(name) || name == "." {
			errs = append(errs, fmt.Errorf("%s contains a file with the invalid name %q", remotePath, name))
			continue
		}
		from, to := path.Join(remotePath, name), filepath.Join(target, name)
		child, err := statRemote(p.files, from, p.flags.follows(false))
		switch {
		case err != nil:
		case child.IsDir():
			if err = root.Mkdir(to, 0o700); err == nil || errors.Is(err, os.ErrExist) {
				err = p.pullDir(root, from, to, child, depth+1)
			}
		default:
			err = p.pullFile(root, from, to, child)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
