package restic

import (
	"io"
	"io/fs"
	"time"
)

// Progress reports bytes. It may be nil, and must not block. total is 0 while it is unknown, and may grow.
type Progress func(done, total int64)

func (p Progress) report(done, total int64) {
	if p != nil {
		p(done, total)
	}
}

// A Snapshot is one backup in a repository.
type Snapshot struct {
	ID   string    // 64 hexadecimal digits
	Time time.Time // when the backup began
	Host string
	Tags []string
	// Bytes is the total length of the files. Added is what the backup has added to the repository, after compression.
	Bytes, Added int64
	// Original is the ID of the snapshot from which restic's commands copy, tag, rewrite or repair have derived this one. It is
	// empty for a snapshot that is as it was saved. See Client.IsTruncated.
	Original string
	// Incomplete marks what remains of a failed backup. See Filter.
	Incomplete bool
	// saved is what the backup has stored. A number that is not known is 0.
	saved inventory
	// lacksSummary says that a restic before 0.17 has written the snapshot, and has dropped the length of its files.
	lacksSummary bool
}

// A Filter selects the snapshots that have all of its Tags, and any of its Hosts. Without Hosts, any host matches.
type Filter struct {
	Hosts, Tags []string
	// WithIncomplete also selects the incomplete snapshots, which are good for nothing but Forget.
	WithIncomplete bool
}

// A Backup describes a new snapshot. All paths are relative to the top of the snapshot.
type Backup struct {
	Host string
	// Tags must not be empty, contain commas, or begin or end with white space.
	Tags []string
	// Parent is the snapshot whose files need not be read again if they are unchanged. It may no longer exist.
	Parent string
	// Files has the content of small files, such as "index.json".
	Files map[string][]byte
	// Trees maps paths such as "root" or "volumes/NAME" to directories on this host, which must not change meanwhile.
	Trees map[string]string
	// Stream, instead of Files and Trees, is the content of the only file, StreamName. A read error leaves no snapshot.
	Stream     io.Reader
	StreamName string
	Progress   Progress
}

// A Node is an entry of a snapshot's tree.
type Node struct {
	Name     string
	Type     string // file, dir, symlink, dev, chardev or fifo
	Size     int64
	Mode     fs.FileMode
	UID, GID uint32
	ModTime  time.Time
}

// Keep is a retention policy. It keeps the Last snapshots, and the latest one in each of the most recent hours, days, weeks,
// months and years that have any, in UTC. The zero value keeps everything.
type Keep struct{ Last, Hourly, Daily, Weekly, Monthly, Yearly int }

// A Restore copies the directory Path of the snapshot ID into the existing directory Dir.
type Restore struct {
	ID, Path, Dir string
	// Verify reads the restored files again, and compares them with the snapshot.
	Verify   bool
	Progress Progress
}
