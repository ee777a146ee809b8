// Package deb reads Debian packages, as described in deb(5). It installs nothing, and needs no dpkg.
package deb

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"

	"incusd/internal/base/allowance"
	"incusd/internal/base/compression"
	"incusd/internal/base/wait"
)

const (
	magic = "!<arch>\n"
	// An ar header has the name of its member in the first 16 bytes, and the size in the ten before the last two.
	headerLength = 60
	// maxControl bounds the control file, and maxUnpacked each of the two archives after decompression, in bytes.
	maxControl  = 64 << 10
	maxUnpacked = 4 << 30
)

// ErrNotPackage says that a file is no Debian package at all.
var ErrNotPackage = errors.New("it is not a Debian package")

// Read reads a whole package, which verifies the checksums of its compression. It returns the first line of each field of the
// control file, by the field's name in lower case. It takes up to compression.MaxMemory, so the caller must limit
// concurrent calls.
func Read(ctx context.Context, file io.Reader) (fields map[string]string, err error) {
	r := bufio.NewReader(file)
	if head, _ := r.Peek(len(magic) + headerLength); !strings.HasPrefix(string(head), magic+"debian-binary") {
		return nil, ErrNotPackage
	}
	_, _ = r.Discard(len(magic)) // they are buffered
	for {
		name, size, err := readHeader(r)
		if err != nil {
			return nil, err
		}
		member := &io.LimitedReader{R: r, N: size}
		isData := strings.HasPrefix(name, "data.tar")
		switch {
		case strings.HasPrefix(name, "control.tar"):
			err = readArchive(ctx, member, "control", func(control io.Reader) (err error) {
				fields, err = readControl(control)
				return err
			})
		case isData && fields == nil:
			return nil, errors.New("it has no control file")
		case isData:
			err = readArchive(ctx, member, "", nil)
		}
		if _, failed := io.Copy(io.Discard, member); failed != nil {
			return nil, failed
		}
		switch {
		case member.N > 0:
			return nil, errTruncated
		case err != nil:
			return nil, fmt.Errorf("its part %s is damaged: %w", name, err)
		case isData:
			return fields, nil
		}
		_, _ = r.Discard(int(size % 2)) // the padding; the next header reports a failure
	}
}

var errTruncated = errors.New("it is truncated")

func readHeader(r io.Reader) (name string, size int64, err error) {
	header := make([]byte, headerLength)
	if _, err := io.ReadFull(r, header); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "", 0, errTruncated
	} else if err != nil {
		return "", 0, err
	}
	size, err = strconv.ParseInt(strings.TrimSpace(string(header[48:58])), 10, 64)
	if err != nil || size < 0 || string(header[58:]) != "`\n" {
		return "", 0, errors.New("it has a damaged header")
	}
	return strings.TrimRight(string(header[:16]), " /"), size, nil
}

// readArchive reads a compressed tar archive to its end, and passes the file called wanted to read.
func readArchive(ctx context.Context, member io.Reader, wanted string, read func(io.Reader) error) error {
	buffered := bufio.NewReader(member)
	head, _ := buffered.Peek(compression.HeadLength) // a short archive may still be valid
	format, known := compression.Detect(head)
	if !known {
		return errors.New("unknown compression")
	}
	stream, err := format.Open(ctx, allowance.Unlimited, buffered)
	if err != nil {
		return err
	}
	defer stream.Close()
	unpacked := &io.LimitedReader{R: wait.Reader(ctx, stream), N: maxUnpacked}
	for archive := tar.NewReader(unpacked); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil && path.Clean(header.Name) == wanted {
			err = read(archive)
		}
		if err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, unpacked); err != nil || unpacked.N > 0 {
		return err
	}
	return fmt.Errorf("it unpacks to more than %d GiB", maxUnpacked>>30)
}

func readControl(file io.Reader) (map[string]string, error) {
	text, err := io.ReadAll(io.LimitReader(file, maxControl+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxControl {
		return nil, fmt.Errorf("the control file has more than %d bytes", maxControl)
	}
	fields := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if name, value, ok := strings.Cut(line, ":"); ok && line[0] != ' ' && line[0] != '\t' {
			fields[strings.ToLower(name)] = strings.TrimSpace(value)
		}
	}
	return fields, nil
}
