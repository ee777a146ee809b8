package compare

import (
	"fmt"
	"strings"
	"time"
)

const (
	// MaxDifferences is the number of differences after which a comparison ends.
	MaxDifferences = 10
	// largeFile is the size from which a file that has changed may be compared without reading all of it.
	largeFile = 4 << 20
	// streamedFile is that size for Options.Streamed.
	streamedFile = 64 << 20
	// captureMargin is how long before its capture an entry of the source must have changed to become known. A snapshot can have a
	// file's new change time with its old content. The transfer of files has the same margin.
	captureMargin = time.Second
)

// A Tree is one end of a comparison.
type Tree struct {
	// Path is a directory or, if Image is set, a disk image or a block device. The copy of an image may be larger.
	Path  string
	Image bool
	// Baseline, if set, is the Path of a btrfs snapshot on the same file system. A comparison has found it equal to the baseline
	// of the other end.
	Baseline string
	// Flat makes no difference between a nested subvolume and a directory. Both ends must agree.
	Flat bool
	// Fresh says that a copy may not be on its disk yet.
	Fresh bool
	// Slow reads one file at a time, and pauses after each read for as long as that took.
	Slow bool
}

// Options adapt a comparison to what the transfer promises.
type Options struct {
	// Known is read and extended. It is required.
	Known *Known
	// AsOf is a result of Now from before the source was captured, if that is a snapshot. Only the entries that had changed well before
	// then become known. The default is the start of a Live comparison, and otherwise the latest change time in the source.
	AsOf time.Time
	// Unstable says that the content of a file may change although its change time does not. No entry becomes known.
	Unstable bool
	// Live says that the source is in use, so that differences are expected. The comparison reports none, and only extends Known.
	Live bool
	// ChangesFrom, if set, is a result of NextTick from before the transfer read the source. What has changed since may differ.
	ChangesFrom time.Time
	// UnstoredTimes says that the copy comes from a snapshot of the source. A write that fails for lack of space may change a
	// file's times only in memory, so that no snapshot has them.
	UnstoredTimes bool
	// TimedDirectory, if set, is the only entry of the top directory in which modification times count. Those of directories
	// never count: they hold no data, and btrfs streams do not always restore them.
	TimedDirectory string
	// NoDevices says that the copy has an unusable device in place of each device node.
	NoDevices bool
	// Streamed says that both ends are on ZFS, and that an earlier state of them was equal. A very large file with the same inode
	// number and change time on both is then not read: only a ZFS stream, whose checksums the kernel verifies, can have written it.
	Streamed bool
	// Recording, if set, is the state of the source to compare. It must have been made with the same Known.
	Recording *Recording
}

// Known remembers the entries that were equal, with the stamps that they had on both ends. The zero value knows none.
type Known struct {
	// AnyCopy disregards the stamps of the copy. That suits a search for old damage, in a copy whose files get further hard links,
	// which changes their stamps.
	AnyCopy bool
	// stamps has the stamps by the key of the entry.
	stamps map[uint64]stampPair
}

type stampPair struct{ source, copy uint64 }

func (k *Known) hasSource(source *entry) bool {
	stamps, ok := k.stamps[source.key]
	return ok && stamps.source == source.Stamp
}

func (k *Known) has(source, copy *entry) bool {
	return k.hasSource(source) && (k.AnyCopy || k.stamps[source.key].copy == copy.Stamp)
}

// An equalEntry has been found equal, and may become known.
type equalEntry struct {
	key    uint64
	stamps stampPair
	// changed is the change time in the source.
	changed timestamp
}

// add remembers the entries that had changed well before asOf.
func (k *Known) add(entries []equalEntry, asOf time.Time) {
	if k.stamps == nil {
		k.stamps = map[uint64]stampPair{}
	}
	limit := timestampOf(asOf.Add(-captureMargin))
	for _, e := range entries {
		if e.changed.isBefore(limit) {
			k.stamps[e.key] = e.stamps
		}
	}
}

// A Result is the outcome of a comparison.
type Result struct {
	// Differences has up to MaxDifferences of them. It is empty if the copy equals the source.
	Differences []Difference
	// Read is the size of the parts of files that each end has read, in bytes.
	Read int64
	// Excused says that a difference is not reported because of Options.ChangesFrom.
	Excused bool
}

// A Difference is an entry in which the copy differs from the source.
type Difference struct {
	// Path is relative to the top, which is "/". It may have any bytes.
	Path string
	// Kind completes the path to a phrase about the copy, such as "is missing".
	Kind string
}

// IsUnreadable reports whether the copy of a single file cannot be read, as after a checksum error.
func (d Difference) IsUnreadable() bool {
	return d.Path != "/" && strings.HasPrefix(d.Kind, "cannot be read")
}

func (d Difference) String() string {
	const shown = 200
	if len(d.Path) > shown {
		d.Path = "…" + d.Path[len(d.Path)-shown:]
	}
	return fmt.Sprintf("%q %s", d.Path, d.Kind)
}
