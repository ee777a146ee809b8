package deb

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/zstd"
)

const control = "Package: incusd\nVersion: 1:0.6.0~rc1\nArchitecture: all\nMaintainer: Nobody <nobody@example.org>\nStore-Format: 6\n" +
	"Description: cluster manager\n Version: a continuation line\n"

var controlFields = map[string]string{
	"package": "incusd", "version": "1:0.6.0~rc1", "architecture": "all", "maintainer": "Nobody <nobody@example.org>",
	"store-format": "6", "description": "cluster manager",
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archive returns a tar archive of one file, with the compression that an extension stands for.
func archive(t testing.TB, extension, name, content string) []byte {
	t.Helper()
	var plain, packed bytes.Buffer
	w := tar.NewWriter(&plain)
	must(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}))
	_, err := io.WriteString(w, content)
	must(t, cmp.Or(err, w.Close()))
	switch extension {
	case ".gz":
		z := gzip.NewWriter(&packed)
		_, err := plain.WriteTo(z)
		must(t, cmp.Or(err, z.Close()))
	case ".zst":
		z, err := zstd.NewWriter(&packed, zstd.WithEncoderConcurrency(1))
		must(t, err)
		_, err = plain.WriteTo(z)
		must(t, cmp.Or(err, z.Close()))
	case ".xz":
		requireProgram(t, "xz")
		cmd := exec.Command("xz", "-0")
		cmd.Stdin, cmd.Stdout = &plain, &packed
		must(t, cmd.Run())
	default:
		return plain.Bytes()
	}
	return packed.Bytes()
}

func requireProgram(t testing.TB, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Skip(err)
	}
}

// part returns a member of an ar archive, with its padding.
func part(name string, content []byte) []byte {
	return fmt.Appendf(nil, "%-48s%-10d`\n%s%s", name, len(content), content, strings.Repeat("\n", len(content)%2))
}

func assemble(parts ...[]byte) []byte {
	return slices.Concat([]byte(magic), part("debian-binary", []byte("2.0\n")), slices.Concat(parts...))
}

// sample returns a package without the padding after its data, and the length of the data.
func sample(t testing.TB, extension string) (file []byte, dataLength int) {
	t.Helper()
	data := archive(t, extension, "./usr/bin/incusd", "the program")
	file = assemble(part("control.tar"+extension, archive(t, extension, "./control", control)), part("data.tar"+extension, data))
	return file[:len(file)-len(data)%2], len(data)
}

func TestPackageIsReadOnlyIfItIsComplete(t *testing.T) {
	// Reading gzip allocates large buffers, and reading xz starts a process, so these are not cut at every length.
	for extension, stride := range map[string]int{"": 1, ".gz": 7, ".zst": 1, ".xz": 31} {
		t.Run("tar"+extension, func(t *testing.T) {
			file, _ := sample(t, extension)
			if fields, err := Read(t.Context(), bytes.NewReader(file)); err != nil || !maps.Equal(fields, controlFields) {
				t.Errorf("got %q, %v", fields, err)
			}
			for length := len(file) - 1; length >= 0; length -= stride {
				want := errTruncated
				if length < len(magic+"debian-binary") {
					want = ErrNotPackage
				}
				if _, err := Read(t.Context(), bytes.NewReader(file[:length])); !errors.Is(err, want) {
					t.Fatalf("%d of %d bytes: got %v, want %v", length, len(file), err, want)
				}
			}
		})
	}
}

func TestFlippedByteInCompressedDataIsDetected(t *testing.T) {
	const head = 10 // no checksum covers the header of gzip
	for _, extension := range []string{".gz", ".zst", ".xz"} {
		t.Run("tar"+extension, func(t *testing.T) {
			file, dataLength := sample(t, extension)
			for at := len(file) - 1; at >= len(file)-dataLength+head; at -= 5 {
				damaged := bytes.Clone(file)
				damaged[at] ^= 0xff
				_, err := Read(t.Context(), bytes.NewReader(damaged))
				if err == nil || !strings.Contains(err.Error(), "data.tar"+extension+" is damaged") {
					t.Errorf("byte %d of %d: got %v", at, len(file), err)
				}
			}
		})
	}
}

func TestStructureOfAPackageIsChecked(t *testing.T) {
	controlPart := func(name, text string) []byte { return part("control.tar/", archive(t, "", name, text)) }
	valid, data := controlPart("control", control), part("data.tar", archive(t, "", "file", ""))
	for name, test := range map[string]struct {
		file []byte
		want string
	}{
		"an additional part of odd length": {assemble(part("_signature", []byte("odd")), valid, data), "<nil>"},
		"a tar archive":                    {archive(t, ".gz", "control", control), "not a Debian package"},
		"a static library":                 {append([]byte(magic), part("main.o/", []byte("code"))...), "not a Debian package"},
		"data before the control archive":  {assemble(data, valid), "no control file"},
		"no control file":                  {assemble(controlPart("postinst", control), data), "no control file"},
		"a huge control file":              {assemble(controlPart("control", strings.Repeat("x", maxControl+1)), data), "more than 65536 bytes"},
		"an unknown compression":           {assemble(valid, part("data.tar.br", []byte("data"))), "unknown compression"},
		"a negative size":                  {assemble(fmt.Appendf(nil, "%-48s%-10d`\n", "data.tar", -1)), "damaged header"},
	} {
		if _, err := Read(t.Context(), bytes.NewReader(test.file)); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestReadErrorIsNotReportedAsTruncation(t *testing.T) {
	file, _ := sample(t, "")
	broken := errors.New("input/output error")
	if _, err := Read(t.Context(), io.MultiReader(bytes.NewReader(file[:1000]), iotest.ErrReader(broken))); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}

func TestPackagesOfDpkgAreRead(t *testing.T) {
	requireProgram(t, "dpkg-deb")
	requireProgram(t, "xz")
	tree, path := t.TempDir(), filepath.Join(t.TempDir(), "incusd.deb")
	must(t, os.Mkdir(filepath.Join(tree, "DEBIAN"), 0o755))
	must(t, os.WriteFile(filepath.Join(tree, "DEBIAN", "control"), []byte(control), 0o644))
	for _, compression := range []string{"none", "gzip", "xz", "zstd"} {
		if output, err := exec.Command("dpkg-deb", "--nocheck", "-Z"+compression, "--build", tree, path).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", compression, err, output)
		}
		file, err := os.ReadFile(path)
		must(t, err)
		if fields, err := Read(t.Context(), bytes.NewReader(file)); err != nil || !maps.Equal(fields, controlFields) {
			t.Errorf("%s: got %q, %v", compression, fields, err)
		}
	}
}

func FuzzRead(f *testing.F) {
	for _, extension := range []string{"", ".gz", ".zst"} {
		file, _ := sample(f, extension)
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if fields, err := Read(t.Context(), bytes.NewReader(file)); (err == nil) == (fields == nil) {
			t.Errorf("got %q and %v, want exactly one of them", fields, err)
		}
	})
}
