// Package exports writes and imports the archives of instances and custom volumes, and stores archives on this member.
//
// Invariants:
//
//   - An archive is streamed; only a stored backup, and an upload whose entries are in another order, is written to a file.
//   - An archive has the files of one moment, also if their container runs.
//   - An export that fails lacks the end of its tar and of its compression, so no reader takes it for complete.
//   - An import validates the archive's configuration before it unpacks any data, and succeeds only after the archive's last
//     byte. The services that record the instance or volume delete the remains of a failure or a crash.
//   - Neither an import nor a stored backup takes the last free space of the database's disk.
//
// The package knows nothing of HTTP.
package exports

import (
	"archive/tar"
	"context"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/host/storage"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/volumes"
)

// Storage reads and writes volumes in this member's pools; *storage.Manager implements it.
type Storage interface {
	NativeFormat(p storage.Pool) storage.NativeFormat
	ReadVolume(ctx context.Context, p storage.Pool, v storage.Volume, release func(), read func(path string) error) error
	SendNative(ctx context.Context, p storage.Pool, v storage.Volume, snapshots []storage.NamedSnapshot, backupFile []byte, release func(), w *tar.Writer) error
	CreateVolume(ctx context.Context, p storage.Pool, v storage.Volume, fill storage.Filler) error
	CreateBlockVolume(ctx context.Context, p storage.Pool, v storage.Volume, size int64, image io.Reader) error
	ReceiveNative(ctx context.Context, p storage.Pool, v storage.Volume, snapshots []storage.NamedSnapshot, r storage.TarReader, edits map[int]storage.Filler) error
}

// Config has the dependencies of a Service.
type Config struct {
	Instances *instances.Service
	Volumes   *volumes.Service
	Entities  *entities.Service
	Snapshots *snapshots.Service
	// Member returns the ID of this member.
	Member func() string
	// Storage may be nil. Exports and imports then fail with api.NotImplemented.
	Storage Storage
	Stored  *Store
	Now     func() time.Time
}

// The allowances of a project on each member. Imports and exports have separate ones, because a client may pipe one into the other.
const (
	// MaxImports limits its concurrent imports, each of which keeps the settings of its archive in memory.
	MaxImports = 4
	// ImportMemory limits their decompressors together, and ExportMemory the compressors of its exports and stored backups, in bytes.
	ImportMemory = 128 << 20
	ExportMemory = 192 << 20
)

// A Service exports and imports.
type Service struct {
	cfg    Config
	spools spoolUsage

	imports, importMemory, exportMemory, storing *allowance.Limiter
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, spools: spoolUsage{bytes: map[string]int64{}},
		imports:      &allowance.Limiter{PerOwner: MaxImports, Work: "imports of the project"},
		importMemory: &allowance.Limiter{PerOwner: ImportMemory, Work: "imports of the project"},
		exportMemory: &allowance.Limiter{PerOwner: ExportMemory, Work: "exports of the project"},
		storing:      &allowance.Limiter{PerOwner: 1, Work: "backups of the project"},
	}
}

func (s *Service) checkStorage() error {
	if s.cfg.Storage == nil {
		return api.Errorf(api.NotImplemented, "The storage drivers of this server cannot export or import volumes")
	}
	return nil
}
