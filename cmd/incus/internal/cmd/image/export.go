package image

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

func exportCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "export [<remote>:]<image> [<target>]", Short: "Export an image to files",
		Long: "Export an image to files.\n\n" +
			"If the target is a directory, the files keep the names they have on the server. Otherwise the target\n" +
			"is the file name. A unified image gets an extension, and a split image's root file system .root.",
		Example: "  incus image export debian/13 /srv/images\n  incus image export debian/13 debian",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: a.CompleteArgs(imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			size, fetch, err := imageFiles(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			err = exportImage(a, size, fetch, append(args, ".")[1])
			return a.ReportSuccess(err, "Image exported successfully!")
		},
	}
}

// A fileFetcher downloads the files of an image, each to the writer that create returns.
type fileFetcher func(create func(part, name string) (io.Writer, error)) error

// imageFiles looks up an image on an Incus remote or a simplestreams server. It returns the total size and a fetcher.
func imageFiles(ctx context.Context, a *cli.App, arg string) (int64, fileFetcher, error) {
	server, name, err := lookupImageServer(a, arg)
	if err != nil {
		return 0, nil, err
	}
	if server != nil && server.isRegistry() {
		return 0, nil, api.Errorf(api.BadRequest, "An image cannot be exported from an OCI registry").
			WithHint("pull it first, and export the copy: incus image copy %s --alias NAME", arg)
	}
	if server != nil {
		i, err := server.lookup(ctx, name)
		if err != nil {
			return 0, nil, err
		}
		return i.Size(), func(create func(part, name string) (io.Writer, error)) error { return server.export(ctx, i, create) }, nil
	}
	i, err := getImage(ctx, a, arg)
	if err != nil {
		return 0, nil, err
	}
	c, _, err := connectImages(a, arg)
	return i.Size, func(create func(part, name string) (io.Writer, error)) error {
		return c.ExportImage(ctx, i.Fingerprint, create)
	}, err
}

// exportImage downloads to temporary files and renames them once all are complete.
func exportImage(a *cli.App, size int64, fetch fileFetcher, target string) (err error) {
	info, statErr := os.Stat(target)
	isDir := statErr == nil && info.IsDir()
	progress := a.NewTransfer("Exporting the image", size)
	defer progress.Clear()
	names := map[string]string{} // final names by temporary name
	var open []*os.File
	defer func() {
		for _, file := range open {
			err = errors.Join(err, cli.Sync(file), file.Close())
		}
		for part, name := range names {
			if err == nil {
				err = cli.Rename(part, name)
			} else {
				os.Remove(part)
			}
		}
	}()
	return fetch(func(part, name string) (io.Writer, error) {
		at := filepath.Join(target, name)
		if !isDir {
			at = target
			_, extension, _ := strings.Cut(strings.TrimPrefix(name, "meta-"), ".")
			switch {
			case part == "rootfs":
				at += ".root"
			case part != "metadata" && extension != "":
				at += "." + extension
			}
		}
		file, err := os.OpenFile(at+".part", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
		if err != nil {
			return nil, err
		}
		open, names[at+".part"] = append(open, file), at
		return io.MultiWriter(file, progress), nil
	})
}
