package format

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/shared/yamltext"
)

// A Writer writes an uncompressed archive.
type Writer struct {
	index *Index
	to    io.Writer
	// Tar takes the entries of an optimized archive.
	Tar *tar.Writer
}

// NewWriter writes the index. It fails if Open would refuse that, with api.TooLarge because of its size.
func NewWriter(to io.Writer, index *Index) (*Writer, error) {
	text, err := yamltext.Marshal(index)
	if err != nil {
		return nil, err
	}
	if yamltext.CheckSize(text) != nil {
		return nil, api.Errorf(api.TooLarge, "The configuration of %q and its %d snapshots is too large for an archive", index.Name, len(index.Snapshots)).
			WithHint("export it without snapshots: --instance-only or --volume-only")
	}
	if _, err := parseIndex(text); err != nil {
		return nil, fmt.Errorf("The configuration of %q could not be imported again: %w", index.Name, err) //nolint // shown to the user
	}
	w := &Writer{index, to, tar.NewWriter(to)}
	return w, w.file(indexEntry, 0o644, text)
}

func (w *Writer) file(name string, mode int64, content []byte) error {
	if err := w.Tar.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content)), ModTime: time.Now()}); err != nil {
		return err
	}
	_, err := w.Tar.Write(content)
	return cmp.Or(err, w.Tar.Flush())
}

// Add writes a state from its directory, disk image or block device. The directory may be in use; see archive.PackAs.
func (w *Writer) Add(ctx context.Context, s State, from string) error {
	name := w.index.entry(s)
	switch {
	case w.index.IsBlock():
		return archive.PackImage(ctx, from, name, w.to)
	case w.index.Type == api.VolumeCustom:
		return archive.PackAs(ctx, from, name, nil, w.to)
	}
	if s == w.index.Current() { // before the files, so that an import finds it early
		config, err := w.index.Config.Encode()
		if err != nil {
			return err
		}
		if err := w.file(configEntry, 0o400, config); err != nil {
			return err
		}
	}
	return archive.PackAs(ctx, from, name, []string{ConfigFile, "exec-output"}, w.to) // an optimized import leaves an outdated ConfigFile
}

// Close ends the archive.
func (w *Writer) Close() error { return w.Tar.Close() }
