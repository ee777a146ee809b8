package restic_test

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	//lint:ignore SA1019 restic's format uses Poly1305-AES
	"golang.org/x/crypto/poly1305"

	"incusd/internal/host/restic"
)

type object = map[string]any

// A forger writes trees that restic would never create into a repository.
type forger struct {
	*fixture
	key struct {
		Encrypt []byte
		MAC     struct{ K, R []byte }
	}
}

// store encrypts a value, and writes it as one file. It returns the IDs of the file and of the plain text, and the file's size.
func (f *forger) store(dir string, value any) (file, content string, size int) {
	plain, _ := json.Marshal(value)
	nonce := random(16)
	data, _ := aes.NewCipher(f.key.Encrypt)
	encrypted := make([]byte, len(plain))
	cipher.NewCTR(data, nonce).XORKeyStream(encrypted, plain)
	var macKey [32]byte
	var mac [16]byte
	copy(macKey[:], f.key.MAC.R)
	block, _ := aes.NewCipher(f.key.MAC.K)
	block.Encrypt(macKey[16:], nonce)
	poly1305.Sum(&mac, encrypted, &macKey)
	sealed := slices.Concat(nonce, encrypted, mac[:])
	file = fmt.Sprintf("%x", sha256.Sum256(sealed))
	if dir == "data" {
		dir += "/" + file[:2]
	}
	write(f.t, f.dir+"/"+dir+"/"+file, string(sealed))
	return file, fmt.Sprintf("%x", sha256.Sum256(plain)), len(sealed)
}

func (f *forger) directory(name string, nodes ...object) object {
	pack, id, size := f.store("data", object{"nodes": nodes})
	f.store("index", object{"packs": []object{{"id": pack, "blobs": []object{{"id": id, "type": "tree", "length": size}}}}})
	return object{"name": name, "type": "dir", "mode": fs.ModeDir | 0o777, "subtree": id}
}

func TestCraftedSnapshotCannotWriteOutsideTheTarget(t *testing.T) {
	f, outside := &forger{fixture: newFixture(t)}, t.TempDir()
	must(t, json.Unmarshal(f.restic("cat", "masterkey"), &f.key))
	must(t, os.Mkdir(outside+"/target", 0o700))
	planted := object{"name": "planted", "type": "fifo", "mode": fs.ModeNamedPipe | 0o666}
	through := func(target string) []object {
		return []object{{"name": "a", "type": "symlink", "linktarget": target}, f.directory("a", planted)}
	}
	for name, nodes := range map[string][]object{
		"parent":     {f.directory("..", planted)},
		"slash":      {f.directory("../b", planted)},
		"absolute":   through(outside),
		"relative":   through(".."),
		"proc":       through(fmt.Sprintf("/proc/%d/root%s", os.Getpid(), outside)),
		"repository": through("/repository"),
	} {
		top := f.directory("", f.directory("root", nodes...))
		id, _, _ := f.store("snapshots", object{"time": "2026-01-01T00:00:00Z", "tree": top["subtree"], "paths": []string{"/backup"}})
		must(t, os.RemoveAll(outside+"/target/a"))
		before := []any{describe(t, outside)[""], describe(t, f.dir)}
		err := f.Restore(t.Context(), f.repo, restic.Restore{ID: id, Path: "root", Dir: outside + "/target"})
		if diff := cmp.Diff(before, []any{describe(t, outside)[""], describe(t, f.dir)}); diff != "" {
			t.Errorf("%s: %v: %s", name, err, diff)
			continue
		}
		refusedWith(t, err, "Cannot restore a file")
	}
}
