package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

func (a *app) imageExportCommand() *cobra.Command {
	return &cobra.Command{
		Use: "export [<remote>:]<image> [<target>]", Short: "Write the files of an image",
		Long: "Write the files of an image.\n\nIn a folder they get the names that the server has for them. Else the target is the name of\n" +
			"the file; the root file system has .root after it if it is a file of its own.",
		Example: "  incus image export debian/13 /srv/images\n  incus image export debian/13 debian",
		Args:    argCount(1, 2), ValidArgsFunction: a.completeArgs(imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			size, fetch, err := a.imageFiles(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if err := a.exportImage(size, fetch, append(args, ".")[1]); err != nil {
				return err
			}
			a.say("Image exported successfully!")
			return nil
		},
	}
}

// A fileFetcher gets the files of an image, and writes each of them to what create returns.
type fileFetcher func(create func(part, name string) (io.Writer, error)) error

// imageFiles finds an image on one of our servers, or on an image server. It returns how many bytes its files have.
func (a *app) imageFiles(ctx context.Context, arg string) (int64, fileFetcher, error) {
	server, name, err := a.imageServer(arg)
	if err != nil {
		return 0, nil, err
	}
	if server != nil {
		i, err := server.listed(ctx, name)
		if err != nil {
			return 0, nil, err
		}
		return i.Size(), func(create func(part, name string) (io.Writer, error)) error { return server.export(ctx, i, create) }, nil
	}
	i, err := a.imageOf(ctx, arg)
	if err != nil {
		return 0, nil, err
	}
	c, _, err := a.images(arg)
	return i.Size, func(create func(part, name string) (io.Writer, error)) error {
		return c.ExportImage(ctx, i.Fingerprint, create)
	}, err
}

// exportImage writes the files beside their place, and gives them their names when all are complete.
func (a *app) exportImage(size int64, fetch fileFetcher, target string) (err error) {
	info, statErr := os.Stat(target)
	isFolder := statErr == nil && info.IsDir()
	progress := a.newTransfer("Exporting the image", size)
	defer progress.clear()
	names := map[string]string{} // by the temporary one
	var open []*os.File
	defer func() {
		for _, file := range open {
			err = errors.Join(err, file.Close())
		}
		for part, name := range names {
			if err == nil {
				err = os.Rename(part, name)
			} else {
				os.Remove(part)
			}
		}
	}()
	return fetch(func(part, name string) (io.Writer, error) {
		at := filepath.Join(target, name)
		if !isFolder {
			at = target
			_, extension, _ := strings.Cut(strings.TrimPrefix(name, "meta-"), ".")
			switch {
			case part == "rootfs":
				at += ".root"
			case extension != "":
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

// A transfer shows how many bytes were written to it.
type transfer struct {
	title   string
	all, n  int64 // all is 0 if it is not known
	begun   time.Time
	show    func(string)
	stepped time.Time
}

// newTransfer starts a progress display for total bytes; 0 means that the size is unknown.
func (a *app) newTransfer(title string, total int64) *transfer {
	return &transfer{title: title, all: total, show: a.statusLine(), begun: time.Now()}
}

// clear removes the progress display from the terminal.
func (t *transfer) clear() { t.show("") }

func (t *transfer) Write(p []byte) (int, error) {
	t.n += int64(len(p))
	if now := time.Now(); now.Sub(t.stepped) > 200*time.Millisecond {
		t.stepped = now
		speed := fmt.Sprintf("%.2fMB/s", float64(t.n)/1e6/max(now.Sub(t.begun).Seconds(), 0.001))
		if t.all > 0 {
			t.show(fmt.Sprintf("%s: %d%% (%s)", t.title, t.n*100/t.all, speed))
		} else {
			t.show(fmt.Sprintf("%s: %.2fMB (%s)", t.title, float64(t.n)/1e6, speed))
		}
	}
	return len(p), nil
}
