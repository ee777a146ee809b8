package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/internal/storage/delta"
)

// FuzzAppliedStreamStaysInside applies one command to a directory that has symbolic links to the outside.
func FuzzAppliedStreamStaysInside(f *testing.F) {
	for kind := range uint16(cmdEnd) {
		for _, path := range []string{"dir/file", "link", "../outside/file"} {
			f.Add(kind, path, "own")
			f.Add(kind, "new", path)
			f.Add(kind, "own", path)
		}
	}
	f.Fuzz(func(t *testing.T, kind uint16, path, other string) {
		top := t.TempDir()
		at := func(name string) string { return filepath.Join(top, name) }
		must(t, errors.Join(os.Mkdir(at("volume"), 0o755), os.Mkdir(at("outside"), 0o755), os.WriteFile(at("outside/file"), []byte("secret"), 0o600),
			os.WriteFile(at("volume/own"), nil, 0o600), os.Symlink("../outside", at("volume/dir")), os.Symlink("../outside/file", at("volume/link"))))
		command := binary.LittleEndian.AppendUint16(make([]byte, 4), kind)
		command = append(command, 0, 0, 0, 0)
		for attribute, value := range map[uint16]string{
			attrPath: path, attrPathTo: other, attrPathLink: other, attrClonePath: other, attrData: "data", attrCloneLength: "\x06",
			attrXattrName: "user.note", attrMode: "\xff\x11", attrUID: "\x07",
		} {
			command = appendAttribute(command, attribute, []byte(value))
		}
		sealCommand(command)
		end := []byte{0, 0, 0, 0, cmdEnd, 0, 0, 0, 0, 0}
		sealCommand(end)
		volume, err := openDir(at("volume"))
		must(t, err)
		defer volume.Close()
		before := describeDir(t, at("outside"))
		_ = applyStream(t.Context(), bytes.NewReader(slices.Concat([]byte(btrfsStreamHeader), command, end)), volume, nil, delta.Limits{})
		var own unix.Stat_t
		if _ = unix.Lstat(at("volume/own"), &own); describeDir(t, at("outside")) != before || own.Mode&unix.S_IFMT == unix.S_IFREG && own.Size > 4 {
			t.Error("the stream has left its directory")
		}
	})
}
