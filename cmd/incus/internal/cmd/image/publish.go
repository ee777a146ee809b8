package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

// publishFlags are the flags of "incus publish".
type publishFlags struct {
	importFlags
	force                       bool
	compression, expire, format string
}

// NewPublishCommand returns "incus publish".
func NewPublishCommand(a *cli.App) *cobra.Command {
	var f publishFlags
	cmd := &cobra.Command{
		Use: "publish [<remote>:]<instance>[/<snapshot>] [<remote>:] [<key>=<value>...]", Short: "Create an image from an instance",
		Long: "Create an image from an instance or one of its snapshots.\n\n" +
			"The image contains the files, templates and metadata of the instance. Arguments such as\n" +
			"description=\"…\" add image properties.",
		Example: "  incus publish web1 --alias shop description=\"The shop, ready to run\"\n  incus publish --force web1 --alias shop --reuse",
		Args:    cli.ArgsRange(1, -1), ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			post, err := publishRequest(a, args, f)
			if err != nil {
				return err
			}
			return runPublish(cmd.Context(), a, args[0], post, f)
		},
	}
	f.register(cmd)
	flags := cmd.Flags()
	flags.BoolVarP(&f.force, "force", "f", false, "Force-stop a running instance, and start it again afterwards")
	flags.StringVar(&f.compression, "compression", "", "Compression `ALGORITHM`: gzip, zstd, xz, lzma, bzip2, lz4 or none")
	flags.StringVar(&f.expire, "expire", "", "Record the expiry `TIME` of the image, such as 2030-12-31T00:00:00Z")
	flags.StringVar(&f.format, "format", "unified", "Image `FORMAT`: unified (one file) or split (two files)")
	return cmd
}

// publishRequest builds the request from args: the instance, an optional remote, and properties.
func publishRequest(a *cli.App, args []string, f publishFlags) (api.ImagesPost, error) {
	post := api.ImagesPost{Compression: f.compression, Format: f.format}
	post.Public, post.Properties, post.Source.Type = f.public, map[string]string{}, "instance"
	from, name, err := a.ParseRemote(args[0])
	if err != nil {
		return post, err
	}
	if strings.Contains(name, "/") {
		post.Source.Type = "snapshot"
	}
	post.Source.Name = name
	rest := args[1:]
	// An empty argument is the default remote: Packer passes one if it has no remote.
	if len(rest) > 0 && (rest[0] == "" || strings.HasSuffix(rest[0], ":") && !strings.Contains(rest[0], "=")) {
		to, _, err := a.ParseRemote(rest[0])
		if err != nil {
			return post, err
		}
		if to != from {
			return post, api.Errorf(api.NotImplemented, "The image is created on the server of the instance, not on %q", to).
				WithHint("omit %s; then copy the image: incus image copy %s:IMAGE %s:", cmp.Or(rest[0], "the empty argument"), from, to)
		}
		rest = rest[1:]
	}
	for _, pair := range cli.JoinKeyValues(rest) {
		key, value, isPair := strings.Cut(pair, "=")
		if !isPair {
			return post, api.Errorf(api.BadRequest, "%q is neither a remote nor a property", pair).WithHint("a property is KEY=VALUE, and a remote ends with a colon")
		}
		post.Properties[key] = value
	}
	if f.expire != "" {
		if post.ExpiresAt, err = time.Parse(time.RFC3339, f.expire); err != nil {
			return post, api.Errorf(api.BadRequest, "Invalid expiration date %q", f.expire).WithHint("write it like this: 2030-12-31T00:00:00Z")
		}
	}
	if !f.reuse {
		for _, alias := range f.aliases {
			post.Aliases = append(post.Aliases, api.ImageAlias{Name: alias})
		}
	}
	return post, nil
}

func runPublish(ctx context.Context, a *cli.App, arg string, post api.ImagesPost, f publishFlags) error {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return err
	}
	name, _, isSnapshot := strings.Cut(name, "/")
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	if !f.reuse {
		if err := requireUnusedAliases(ctx, c, f.aliases); err != nil {
			return err
		}
	}
	var fingerprint string
	publish := func() (err error) {
		fingerprint, err = createImage(ctx, a, c, post, f.importFlags)
		return err
	}
	switch {
	case isSnapshot, !instanceops.IsActive(instance.StatusCode):
		err = publish()
	case !f.force:
		return api.Errorf(api.BadRequest, "The instance is currently running. Use --force to have it stopped and restarted")
	default:
		err = whileStopped(ctx, a, c, instance, publish)
	}
	if err == nil && f.reuse {
		err = moveAliases(ctx, a, c, f.aliases, fingerprint)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stdout, "Instance published with fingerprint: %s\n", fingerprint)
	instanceops.AttachmentsOf(a, arg, instance).WarnNotExported("image")
	return nil
}

// cleanupTimeout bounds the cleanup after an interrupted command.
const cleanupTimeout = 2 * time.Minute

// createImage creates the image and returns its fingerprint. If the command is interrupted, it waits until the server
// has released the instance.
func createImage(ctx context.Context, a *cli.App, c *client.Client, post api.ImagesPost, f importFlags) (string, error) {
	op, err := c.CopyImage(ctx, post)
	if err != nil {
		return "", err
	}
	fingerprint, err := waitForImage(ctx, a, c, op, "Publishing instance", post.Properties, f)
	if ctx.Err() == nil || !errors.Is(err, api.BadRequest) {
		return fingerprint, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if ended, err := c.Wait(ctx, op, nil); ended == nil {
		return "", err
	}
	return "", api.Errorf(api.BadRequest, "interrupted").WithHint("the partial image was discarded")
}

// whileStopped force-stops a running instance, calls do, and restarts the instance even if do fails. It clears the
// ephemeral flag meanwhile, because stopping would otherwise delete the instance.
func whileStopped(ctx context.Context, a *cli.App, c *client.Client, i *api.Instance, do func() error) error {
	defer cli.SurviveHangup()()
	setEphemeral := func(ctx context.Context, ephemeral bool) error {
		if !i.Ephemeral {
			return nil
		}
		return instanceops.SetEphemeral(ctx, a, c, i.Name, ephemeral)
	}
	// The server would complete an interrupted stop, so the command needs its result.
	stopping, cancelStop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancelStop()
	if err := setEphemeral(stopping, false); err != nil {
		return err
	}
	err := instanceops.SetState(stopping, a, c, i.Name, api.InstanceStatePut{Action: "stop", Timeout: new(-1), Force: true})
	stopped := err == nil
	if stopped {
		err = do()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if stopped {
		if startErr := instanceops.SetState(ctx, a, c, i.Name, api.InstanceStatePut{Action: "start", Timeout: new(-1)}); startErr != nil {
			return errors.Join(err, fmt.Errorf("the instance was stopped and failed to restart: %w", startErr))
		}
	}
	return errors.Join(err, setEphemeral(ctx, true))
}
