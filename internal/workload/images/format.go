package images

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/compression"
)

// unsquashfs reads the one format of images that is not a stream.
var unsquashfs = compression.Program{Name: "unsquashfs", Package: "squashfs-tools"}

// extensionOf returns the extension for a file that begins with head, or "" if its format is unknown.
func extensionOf(head []byte) string {
	if compression.IsSquashfs(head) {
		return ".squashfs"
	}
	f, _ := compression.Detect(head)
	return f.Extension
}

// isSquashfs reports whether a file is a squashfs.
func isSquashfs(file io.ReaderAt) (bool, error) {
	head := make([]byte, compression.HeadLength)
	n, err := file.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	return compression.IsSquashfs(head[:n]), nil
}

// unpacked returns the tar in a file. Its Close must be called; it does not close the file.
func unpacked(ctx context.Context, payer allowance.Payer, file io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(file, 1<<20)
	head, err := in.Peek(compression.HeadLength)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	unsupported := api.Errorf(api.BadRequest, "Unsupported compression")
	f, ok := compression.Detect(head)
	switch {
	case len(head) == 0:
		return nil, api.Errorf(api.BadRequest, "The image file is empty").WithHint("check whether the command that wrote it has failed")
	case compression.IsSquashfs(head):
		return nil, unsupported.WithHint("a squashfs holds a unified image or a root file system; separate metadata must be a tar archive")
	case !ok && bytes.HasPrefix(head, []byte("QFI")):
		return nil, unsupported.WithHint("this is a virtual machine disk; this server runs containers only")
	case !ok:
		return nil, unsupported.WithHint("an image is a tar archive, optionally compressed with gzip, bzip2, zstd, xz, lzma or lz4; its root file system may also be a squashfs")
	}
	r, err := f.Open(ctx, payer, in)
	if err != nil {
		return nil, damaged(err)
	}
	return r, nil
}

// damaged wraps the error of a reader that could not decode a file.
func damaged(err error) error {
	if errors.As(err, new(*api.Error)) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return api.Errorf(api.BadRequest, "The image cannot be read: %v", err).WithHint("the file is corrupt or truncated; download it again")
}
