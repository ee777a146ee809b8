package image

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/pack"
)

// importFlags are the flags shared by "incus image import" and "incus publish".
type importFlags struct {
	aliases       []string
	public, reuse bool
}

func importCommand(a *cli.App) *cobra.Command {
	var f importFlags
	cmd := &cobra.Command{
		Use: "import (<file> [<rootfs file>] | <directory> | <URL>) [<remote>:] [<key>=<value>...]", Short: "Import an image from files, a directory or a URL",
		Long: "Import an image from files, a directory or a URL.\n\n" +
			"A unified image is one tarball with metadata.yaml and a rootfs directory. A split image is a\n" +
			"metadata tarball and a separate root file system. Use - to read a file from stdin. A directory must\n" +
			"have the layout of a unified image. A URL must begin with https:// and is downloaded by the server.\n\n" +
			"A file may also be the output of docker save or an OCI archive, with one image. The server converts it\n" +
			"into the image of an application container.",
		Example: "  incus image import debian.tar.xz --alias debian/13\n  incus image import incus.tar.xz rootfs.squashfs os=Debian\n" +
			"  incus image import https://example.com/debian local:\n  docker save shop:1.0 | incus image import - --alias shop",
		Args: cli.ArgsRange(1, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			src, err := parseImportArgs(args)
			if err != nil {
				return err
			}
			c, _, err := a.Connect(src.remote)
			if err != nil {
				return err
			}
			if !f.reuse {
				if err := requireUnusedAliases(cmd.Context(), c, f.aliases); err != nil {
					return err
				}
			}
			fingerprint, err := importImage(cmd.Context(), a, c, src, f)
			if err != nil {
				return err
			}
			if f.reuse {
				if err := moveAliases(cmd.Context(), a, c, f.aliases, fingerprint); err != nil {
					return err
				}
			}
			fmt.Fprintf(a.Stdout, "Image imported with fingerprint: %s\n", fingerprint)
			return nil
		},
	}
	f.register(cmd)
	return cmd
}

func (f *importFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.aliases, "alias", nil, "Add the alias `NAME` to the image (repeatable)")
	flags.BoolVar(&f.public, "public", false, "Make the image available to unauthenticated clients")
	flags.BoolVar(&f.reuse, "reuse", false, "Move existing aliases to this image, and delete images left without an alias")
}

// importSource holds the parsed arguments of "incus image import".
type importSource struct {
	url        string // empty when importing files
	files      []string
	remote     string // with its colon; empty for the default remote
	properties map[string]string
}

func parseImportArgs(args []string) (importSource, error) {
	src := importSource{properties: map[string]string{}}
	for i, arg := range args {
		key, value, isPair := strings.Cut(arg, "=")
		switch {
		case i == 0 && strings.HasPrefix(arg, "http://"):
			return src, api.Errorf(api.BadRequest, "Only https:// is supported for remote image import")
		case i == 0 && strings.HasPrefix(arg, "https://"):
			src.url = arg
		case isPair && i > 0:
			src.properties[key] = value
		case (i > 0 && arg == "" || strings.HasSuffix(arg, ":")) && src.remote == "":
			src.remote = arg
		case src.url != "":
			return src, api.Errorf(api.BadRequest, "Unexpected argument %q: a URL specifies the whole image", arg)
		case len(src.files) < 2:
			src.files = append(src.files, arg)
		default:
			return src, api.Errorf(api.BadRequest, "Unexpected argument %q: an image has at most two files", arg)
		}
	}
	if len(src.files) == 0 && src.url == "" {
		return src, api.Errorf(api.BadRequest, "Missing image file").WithHint("incus image import FILE")
	}
	return src, nil
}

// requireUnusedAliases rejects aliases that are in use, before a large image is uploaded. It accepts those of an image
// whose files no member has, because the import may be the one that restores them.
func requireUnusedAliases(ctx context.Context, c *client.Client, names []string) error {
	if len(names) == 0 {
		return nil
	}
	existing, err := c.ImageAliases(ctx)
	if err != nil {
		return err
	}
	for _, alias := range existing {
		if !slices.Contains(names, alias.Name) {
			continue
		}
		if image, _, err := c.Image(ctx, alias.Target); err != nil || len(image.Locations) > 0 {
			return api.Errorf(api.Conflict, "Alias %q already exists", alias.Name).WithHint("choose another name, or take it over with --reuse")
		}
	}
	return nil
}

// importImage imports an image and returns its fingerprint. With --reuse it accepts an existing image and leaves the
// aliases to moveAliases.
func importImage(ctx context.Context, a *cli.App, c *client.Client, src importSource, f importFlags) (string, error) {
	if f.reuse {
		f.aliases = nil
	}
	var op *api.Operation
	var err error
	if src.url != "" {
		post := api.ImagesPost{Source: api.ImagesPostSource{Type: "url", Mode: "pull", URL: src.url}}
		post.Source.Protocol = "direct"
		post.Public, post.Properties = f.public, src.properties
		for _, name := range f.aliases {
			post.Aliases = append(post.Aliases, api.ImageAlias{Name: name})
		}
		op, err = c.CopyImage(ctx, post)
	} else {
		op, err = uploadImage(ctx, a, c, src, f)
	}
	if err != nil {
		return "", err
	}
	return waitForImage(ctx, a, c, op, "Importing the image", src.properties, f)
}

// waitForImage waits for an operation that creates an image, and returns the fingerprint. With --reuse it accepts an
// existing image.
func waitForImage(ctx context.Context, a *cli.App, c *client.Client, op *api.Operation, title string, properties map[string]string, f importFlags) (string, error) {
	ended, err := waitOrCancel(ctx, a, c, op, title)
	if ended == nil {
		return "", err
	}
	fingerprint, _ := ended.Metadata["fingerprint"].(string)
	if err != nil && f.reuse && fingerprint != "" && errors.Is(err, api.Conflict) {
		err = reuseImage(ctx, c, fingerprint, properties, f.public)
	}
	return fingerprint, err
}

// reuseImage applies the properties and visibility of an import to an existing image.
func reuseImage(ctx context.Context, c *client.Client, fingerprint string, properties map[string]string, public bool) error {
	return modifyImage(ctx, c, fingerprint, func(i *api.Image) {
		if i.Properties == nil {
			i.Properties = map[string]string{}
		}
		maps.Copy(i.Properties, properties)
		i.Public = i.Public || public
	})
}

// waitOrCancel waits for op without a timeout, and cancels it if the command is interrupted.
func waitOrCancel(ctx context.Context, a *cli.App, c *client.Client, op *api.Operation, title string) (*api.Operation, error) {
	ended, err := a.Wait(ctx, c, op, title)
	if ctx.Err() == nil || !op.MayCancel {
		return ended, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if c.CancelOperation(ctx, op.ID) == nil {
		err = api.Errorf(api.BadRequest, "interrupted").WithHint("repeat the command to resume")
	}
	return nil, err
}

// uploadImage uploads the files of src.
func uploadImage(ctx context.Context, a *cli.App, c *client.Client, src importSource, f importFlags) (*api.Operation, error) {
	progress := a.NewTransfer("Transferring image", 0)
	defer progress.Clear()
	var files []client.ImageFile
	for _, path := range src.files {
		file, err := openImage(ctx, a, path, len(src.files) == 1)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		files = append(files, client.ImageFile{Name: file.name, Content: io.TeeReader(file, progress)})
	}
	var rootfs *client.ImageFile
	if len(files) == 2 {
		rootfs = &files[1]
	}
	return c.ImportImage(ctx, files[0], rootfs, f.public, src.properties, f.aliases)
}

// An imageFile is a file to upload, with the name reported to the server.
type imageFile struct {
	io.ReadCloser
	name string
}

// openImage opens a file, a pipe, stdin or, if allowDir is set, a directory.
func openImage(ctx context.Context, a *cli.App, path string, allowDir bool) (*imageFile, error) {
	if path == "-" {
		return &imageFile{io.NopCloser(a.Stdin), "stdin"}, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || !info.IsDir() {
		return &imageFile{file, filepath.Base(path)}, err
	}
	file.Close()
	if !allowDir {
		return nil, api.Errorf(api.BadRequest, "%s is a directory", path).WithHint("a directory contains the whole image: pass it as the only source")
	}
	return packDir(ctx, path)
}

// packDir streams a directory as an image tarball.
func packDir(ctx context.Context, path string) (*imageFile, error) {
	for _, name := range []string{"metadata.yaml", "rootfs"} {
		if _, err := os.Lstat(filepath.Join(path, name)); err != nil {
			return nil, api.Errorf(api.BadRequest, "%s is not an image: it has no %s", path, name).
				WithHint("the directory needs metadata.yaml and rootfs, and may contain templates")
		}
	}
	if os.Geteuid() != 0 {
		return nil, api.Errorf(api.NotPermitted, "Must run as root to import from directory").
			WithHint("the files of an image are owned by other users: use sudo, or fakeroot with tar")
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	go func() { w.CloseWithError(writeDir(ctx, w, path)) }()
	return &imageFile{r, filepath.Base(abs) + ".tar.gz"}, nil
}

func writeDir(ctx context.Context, out io.Writer, path string) error {
	packed := gzip.NewWriter(out)
	t := pack.New(ctx, packed)
	for _, name := range []string{"metadata.yaml", "config.json", "templates", "rootfs"} {
		isOptional := name == "config.json" || name == "templates"
		if err := t.Add(filepath.Join(path, name), name); err != nil && !(isOptional && errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}
	return errors.Join(t.Close(), packed.Close())
}

// moveAliases points aliases at an image, and deletes the images that lose their last alias.
func moveAliases(ctx context.Context, a *cli.App, c *client.Client, aliases []string, fingerprint string) error {
	existing, err := c.ImageAliases(ctx)
	if err != nil {
		return err
	}
	var previous []string
	for _, name := range aliases {
		put := api.ImageAliasesEntryPut{Target: fingerprint}
		i := slices.IndexFunc(existing, func(alias api.ImageAliasesEntry) bool { return alias.Name == name })
		if i < 0 {
			err = c.CreateImageAlias(ctx, api.ImageAliasesPost{ImageAliasesEntryPut: put, Name: name})
		} else {
			previous, put.Description = append(previous, existing[i].Target), existing[i].Description
			err = c.UpdateImageAlias(ctx, name, put, "")
		}
		if err != nil {
			return err
		}
	}
	for _, old := range slices.Compact(slices.Sorted(slices.Values(previous))) {
		image, _, err := c.Image(ctx, old)
		if errors.Is(err, api.NotFound) || err == nil && (len(image.Aliases) > 0 || old == fingerprint) {
			continue
		}
		if err == nil {
			err = removeImage(ctx, a, c, old)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
