package localstore

import (
	"bytes"
	"io"
	"os"
	"path/filepath"

	"incusd/api"
)

// sqliteMagic is at the beginning of each SQLite file. Other products keep their database in such files.
var sqliteMagic = []byte("SQLite format 3\x00")

// foreignFiles are files that other products create in their state directory at the first start, and that this daemon
// never creates.
var foreignFiles = []struct{ path, product string }{
	{"devlxd", "LXD"},
	{"lxd.db", "LXD"},
	{"guestapi", "Incus"},
	{"virtual-machines", "Incus"},
	{"database/global/db.bin", "Incus"},
	{"database/global/metadata1", "Incus"},
}

// CheckOurs refuses the state directory of another product, which may have the only copy of somebody's containers. It
// fails with api.BadRequest, and changes nothing.
func CheckOurs(dir string) error {
	own := filepath.Join(dir, "database", "local.db")
	sqlite := isSQLite(own)
	if _, err := os.Stat(own); err == nil && !sqlite {
		return nil
	}
	for _, trace := range foreignFiles {
		if _, err := os.Stat(filepath.Join(dir, trace.path)); err == nil {
			return belongsTo(dir, trace.product)
		}
	}
	if sqlite {
		return belongsTo(dir, "Incus")
	}
	return nil
}

func belongsTo(dir, product string) error {
	return api.Errorf(api.BadRequest, "The directory %s belongs to %s, another product with data of its own; nothing in it was changed",
		dir, product).
		WithHint("give this daemon a directory of its own, also in its systemd unit: INCUS_DIR=/var/lib/incusd incusd. Commands need the same INCUS_DIR")
}

func isSQLite(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	begin := make([]byte, len(sqliteMagic))
	_, err = io.ReadFull(file, begin)
	return err == nil && bytes.Equal(begin, sqliteMagic)
}
