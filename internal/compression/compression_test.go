package compression

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"syscall"
	"testing"

	"incusd/api"
)

func sampleTar(t *testing.T) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	const size = blockSize + 1000
	err := w.WriteHeader(&tar.Header{Name: "file", Size: size})
	_, err2 := io.CopyN(w, rand.Reader, size)
	if err := errors.Join(err, err2, w.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func decompress(t *testing.T, data []byte) ([]byte, error) {
	f, ok := Detect(data)
	if !ok {
		return nil, errors.New("unknown format")
	}
	r, err := f.Open(t.Context(), bufio.NewReader(bytes.NewReader(data)))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestOnlyACompleteStreamCanBeRead(t *testing.T) {
	want := sampleTar(t)
	for _, name := range []string{"gzip", "zstd -1", "xz -1", "lzma -1", "bzip2 -1", "lz4"} {
		t.Run(name, func(t *testing.T) {
			a, err := Parse(name)
			if errors.Is(err, api.DriverUnavailable) {
				t.Skip(err)
			}
			write := func(to io.Writer) (*Writer, error) {
				w, err := a.NewWriter(t.Context(), to)
				if err != nil {
					t.Fatal(err)
				}
				_, err = w.Write(want)
				return w, err
			}
			var whole, aborted bytes.Buffer
			if w, err := write(&whole); errors.Join(err, w.Close()) != nil {
				t.Fatal("cannot compress")
			}
			if got, err := decompress(t, whole.Bytes()); err != nil || !bytes.Equal(got, want) {
				t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
			}
			for _, missing := range []int{1, 8, 100, whole.Len() / 2} {
				if _, err := decompress(t, whole.Bytes()[:whole.Len()-missing]); err == nil {
					t.Errorf("a stream without its last %d bytes was read", missing)
				}
			}
			w, _ := write(&aborted)
			w.Abort()
			if _, err := decompress(t, aborted.Bytes()); err == nil {
				t.Error("an aborted stream was read")
			}
			if w, _ := write(fullDisk{}); !errors.Is(w.Close(), syscall.ENOSPC) {
				t.Error("a write error was lost")
			}
		})
	}
}

func TestParseRefusesUnknownAlgorithmsAndOptions(t *testing.T) {
	for _, text := range []string{"", "squashfs", "/bin/sh", "gzip -10", "gzip 9", "xz -o /etc/passwd", "none -1"} {
		if _, err := Parse(text); !errors.Is(err, api.BadRequest) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
