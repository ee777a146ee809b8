package compression

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"regexp"
	"slices"
	"syscall"
	"testing"

	"incusd/api"
	"incusd/internal/base/allowance"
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
	r, err := f.Open(t.Context(), allowance.Unlimited, bufio.NewReader(bytes.NewReader(data)))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

//test:norace
func TestOnlyACompleteStreamCanBeRead(t *testing.T) {
	want := sampleTar(t)
	for _, name := range []string{"gzip", "zstd -1", "xz -1", "lzma -1", "bzip2 -1", "lz4",
		"zstd -T0", "pigz  -p 1 --best", "gzip --rsyncable -1 -T2", "zstd --rsyncable --threads=2", "xz -0e -T 999", "lz4 -12"} {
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
	for _, text := range []string{"", "squashfs", "/bin/sh", "gzip -10", "gzip 9", "xz -o /etc/passwd", "none -1",
		"zstd --long=31", "zstd -T", "zstd -T-1", "zstd -22", "xz --rsyncable", "gzip -9e", "bzip2 -T2", "none --fast", "gzip -1 file"} {
		if _, err := Parse(text); !errors.Is(err, api.BadRequest) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("xz -9e -T 0 --fast")
	f.Add("zstd --threads=2 --rsyncable")
	safe := regexp.MustCompile(`^(-[czn]|-T?\d+|--format=lzma|--extreme|--rsyncable)$`)
	f.Fuzz(func(t *testing.T, text string) {
		if a, err := Parse(text); err == nil && slices.ContainsFunc(a.arguments(), func(arg string) bool { return !safe.MatchString(arg) }) {
			t.Errorf("%q yields the arguments %q", text, a.arguments())
		}
	})
}
