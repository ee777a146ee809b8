package image

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// copyFlags are the flags of "incus image copy".
type copyFlags struct {
	aliases, profiles   []string
	copyAliases, reuse  bool
	public, update      bool
	mode, targetProject string
}

func copyCommand(a *cli.App) *cobra.Command {
	var f copyFlags
	cmd := &cobra.Command{
		Use: "copy [<remote>:]<image> [<remote>:]", Aliases: []string{"cp"}, Short: "Copy an image to another server",
		Long: "Copy an image from an image server, or between servers.\n\n" +
			"With --mode pull, the target downloads the image from the source. With --mode relay, the image\n" +
			"passes through this client, for servers that cannot reach each other.",
		Example: "  incus image copy images:debian/13 local: --alias debian\n  incus image copy lab:debian shop: --copy-aliases",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: cli.CompleteInOrder(CompleteSource(a)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.validate(); err != nil {
				return err
			}
			err := copyImage(cmd.Context(), a, args[0], cli.Arg(args, 1), f)
			return a.ReportSuccess(err, "Image copied successfully!")
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.aliases, "alias", nil, "Add the alias `NAME` to the image (repeatable)")
	flags.BoolVar(&f.copyAliases, "copy-aliases", false, "Copy the aliases of the source image")
	flags.BoolVar(&f.reuse, "reuse", false, "Move existing aliases to this image, and delete images left without an alias")
	flags.BoolVar(&f.update, "auto-update", false, "Keep the image up to date with its source")
	flags.BoolVar(&f.public, "public", false, "Make the image available to unauthenticated clients")
	flags.StringArrayVarP(&f.profiles, "profile", "p", nil, "Apply `PROFILE` to instances created from the image (repeatable)")
	flags.StringVar(&f.mode, "mode", "pull", "Transfer `MODE`: pull or relay")
	flags.StringVar(&f.targetProject, "target-project", "", "Copy the image to `PROJECT`")
	return cmd
}

func (f *copyFlags) validate() error {
	switch {
	case f.reuse && !f.copyAliases:
		return api.Errorf(api.BadRequest, "--reuse requires --copy-aliases")
	case f.update && f.mode != "pull":
		return api.Errorf(api.BadRequest, "Auto update is only available in pull mode")
	case f.mode == "push":
		return api.Errorf(api.NotImplemented, "Servers do not push images yet").WithHint("omit --mode, or use --mode relay")
	case f.mode != "pull" && f.mode != "relay":
		return api.Errorf(api.BadRequest, "Invalid mode %q", f.mode).WithHint("use pull or relay")
	}
	return nil
}

// CopyToProject copies the image [<remote>:]<image> into a project of a remote, and gives it an alias there.
func CopyToProject(ctx context.Context, a *cli.App, source, remote, project, alias string) error {
	return copyImage(ctx, a, source, remote+":", copyFlags{aliases: []string{alias}, mode: "pull", targetProject: project})
}

func copyImage(ctx context.Context, a *cli.App, source, target string, f copyFlags) error {
	to, rest, err := a.Connect(target)
	if err != nil {
		return err
	}
	if rest != "" {
		return api.Errorf(api.BadRequest, "%q is not a remote", target).WithHint("a remote ends with a colon: %s:", cli.LocalRemote)
	}
	if f.targetProject != "" {
		to = to.WithProject(f.targetProject)
	}
	server, name, err := lookupImageServer(a, source)
	if err != nil {
		return err
	}
	var fingerprint string
	var names []string
	if server != nil {
		fingerprint, names, err = copyFromServer(ctx, a, server, name, to, f)
	} else {
		fingerprint, names, err = copyBetween(ctx, a, source, target, to, f)
	}
	if err != nil || !f.reuse {
		return err
	}
	return moveAliases(ctx, a, to, names, fingerprint)
}

// names returns the aliases for the copy.
func (f *copyFlags) names(image *api.Image) []string {
	names := slices.Clone(f.aliases)
	if f.copyAliases {
		names = append(names, aliasNames(*image)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// post returns the request for a copy. With --reuse the aliases are moved afterwards.
func (f *copyFlags) post(source api.ImagesPostSource, names []string) api.ImagesPost {
	source.Type, source.Mode = "image", "pull"
	post := api.ImagesPost{Source: source}
	post.Public, post.AutoUpdate, post.Profiles = f.public, f.update, f.profiles
	if !f.reuse {
		for _, name := range names {
			post.Aliases = append(post.Aliases, api.ImageAlias{Name: name})
		}
	}
	return post
}

// copyFromServer copies an image from a simplestreams server or an OCI registry.
func copyFromServer(ctx context.Context, a *cli.App, from *imageServer, name string, to *client.Client, f copyFlags) (string, []string, error) {
	if from.isRegistry() && (f.copyAliases || f.mode != "pull") {
		return "", nil, api.Errorf(api.BadRequest, "An OCI registry supports neither --copy-aliases nor --mode relay").
			WithHint("the server pulls the image itself; name it with --alias")
	}
	sources, err := from.pullable(ctx, a)
	if err != nil {
		return "", nil, err
	}
	found := &api.Image{}
	if f.copyAliases {
		if found, err = from.find(ctx, name); err != nil {
			return "", nil, err
		}
	}
	names := f.names(found)
	fingerprint, err := pullImage(ctx, a, to, f.post(api.ImagesPostSource{Fingerprint: name, ImageSource: sources[0]}, names))
	return fingerprint, names, err
}

func pullImage(ctx context.Context, a *cli.App, to *client.Client, post api.ImagesPost) (string, error) {
	op, err := to.CopyImage(ctx, post)
	if err != nil {
		return "", err
	}
	ended, err := waitOrCancel(ctx, a, to, op, "Copying the image")
	if err != nil {
		return "", err
	}
	fingerprint, _ := ended.Metadata["fingerprint"].(string)
	return fingerprint, nil
}

// copyBetween copies an image between Incus remotes, or between projects.
func copyBetween(ctx context.Context, a *cli.App, source, target string, to *client.Client, f copyFlags) (string, []string, error) {
	from, name, err := connectImages(a, source)
	if err != nil {
		return "", nil, err
	}
	sourceRemote, _, err := a.ParseRemote(source)
	if err != nil {
		return "", nil, err
	}
	targetRemote, _, err := a.ParseRemote(target)
	if err != nil {
		return "", nil, err
	}
	same := sourceRemote == targetRemote
	if same && from.InProject() == to.InProject() {
		return "", nil, api.Errorf(api.BadRequest, "The source and target servers must be different").
			WithHint("--target-project copies an image to another project; incus image alias create adds an alias")
	}
	image, _, err := from.Image(ctx, name)
	if err != nil {
		return "", nil, err
	}
	names := f.names(image)
	if f.mode == "relay" || same {
		fingerprint, err := relayImage(ctx, a, from, to, image, names, f)
		return fingerprint, names, err
	}
	candidates, err := pullSources(ctx, a, from, sourceRemote, name, image)
	if err != nil {
		return "", nil, err
	}
	fingerprint, err := pullBetween(ctx, a, to, candidates, names, f)
	return fingerprint, names, err
}

// pullBetween makes the target pull an image, trying each candidate address until one is reachable.
func pullBetween(ctx context.Context, a *cli.App, to *client.Client, candidates []api.ImagesPostSource, names []string, f copyFlags) (fingerprint string, err error) {
	for _, source := range candidates {
		fingerprint, err = pullImage(ctx, a, to, f.post(source, names))
		if err == nil || !errors.Is(err, api.Unavailable) || ctx.Err() != nil {
			return fingerprint, err
		}
		err = api.AsError(err).WithHint("if the target cannot reach %s, relay the image through this client: --mode relay", source.Server)
	}
	return "", err
}

// relayImage streams an image from one server to another through this client.
func relayImage(ctx context.Context, a *cli.App, from, to *client.Client, image *api.Image, names []string, f copyFlags) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	progress := a.NewTransfer("Copying the image", image.Size)
	defer progress.Clear()
	parts := streamParts(ctx, from, image.Fingerprint, progress)
	first, err := parts.next()
	if err != nil {
		return "", err
	}
	file := client.ImageFile{Name: cmp.Or(image.Filename, first.name), Content: first}
	var rootfs *client.ImageFile
	if first.kind == "metadata" {
		rootfs = &client.ImageFile{Name: file.Name, Content: &lazyPart{parts: parts}}
		file.Name = first.name
	}
	if f.reuse {
		names = nil
	}
	op, err := to.ImportImage(ctx, file, rootfs, f.public, image.Properties, names)
	if err != nil {
		return "", cmp.Or(parts.failure(), err)
	}
	ended, err := waitOrCancel(ctx, a, to, op, "Copying the image")
	if ended == nil {
		return "", err
	}
	if err != nil && f.reuse && errors.Is(err, api.Conflict) {
		err = reuseImage(ctx, to, image.Fingerprint, image.Properties, f.public)
	}
	if err == nil && f.profiles != nil {
		err = modifyImage(ctx, to, image.Fingerprint, func(i *api.Image) { i.Profiles = f.profiles })
	}
	return image.Fingerprint, err
}

// imageParts delivers the files of an image as they are downloaded.
type imageParts struct {
	parts chan *imagePart
	done  chan struct{}
	err   error // valid after done is closed
}

type imagePart struct {
	io.Reader
	kind, name string
}

func streamParts(ctx context.Context, from *client.Client, fingerprint string, progress io.Writer) *imageParts {
	p := &imageParts{parts: make(chan *imagePart), done: make(chan struct{})}
	go func() {
		defer close(p.done)
		var last *io.PipeWriter
		p.err = from.ExportImage(ctx, fingerprint, func(kind, name string) (io.Writer, error) {
			if last != nil {
				last.Close()
			}
			r, w := io.Pipe()
			last = w
			select {
			case p.parts <- &imagePart{io.TeeReader(r, progress), kind, name}:
				return w, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
		if last != nil {
			last.CloseWithError(p.err) // nil means EOF
		}
	}()
	return p
}

// next waits for the next file.
func (p *imageParts) next() (*imagePart, error) {
	select {
	case part := <-p.parts:
		return part, nil
	case <-p.done:
		return nil, cmp.Or(p.err, io.ErrUnexpectedEOF)
	}
}

// failure returns the download's error, or nil if it has not failed.
func (p *imageParts) failure() error {
	select {
	case <-p.done:
		return p.err
	default:
		return nil
	}
}

// A lazyPart waits for the next file on its first Read.
type lazyPart struct {
	parts *imageParts
	part  *imagePart
}

func (l *lazyPart) Read(data []byte) (int, error) {
	if l.part == nil {
		part, err := l.parts.next()
		if err != nil {
			return 0, err
		}
		l.part = part
	}
	return l.part.Read(data)
}
