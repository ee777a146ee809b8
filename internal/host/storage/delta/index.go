package delta

import (
	"crypto/sha256"
	"math"
)

// A digest identifies an entry's metadata, and a hash the content of a block, padded with zeros. Both are truncated SHA-256.
type (
	digest [8]byte
	hash   [16]byte
)

func digestOf(b []byte) digest { sum := sha256.Sum256(b); return digest(sum[:]) }
func hashOf(b []byte) hash     { sum := sha256.Sum256(b); return hash(sum[:]) }

// An entry is a record of an index. Its tag is tagEnd if there is none.
type entry struct {
	tag    byte
	name   string
	digest digest
	stamp  stamp
}

func (e *encoder) entry(n entry) {
	e.tag(n.tag)
	e.text(n.name)
	e.raw(n.digest[:])
	e.number(n.stamp.inode)
	e.number(n.stamp.version)
}

func (d *decoder) entry() (n entry) {
	n.tag = d.tag()
	if n.tag == tagEnd {
		return n
	}
	n.name = d.text(maxName)
	d.raw(n.digest[:])
	n.stamp = stamp{d.number(math.MaxUint64), d.number(math.MaxUint64)}
	if n.tag > tagLink {
		d.fail(errCorrupt)
	}
	if d.err != nil {
		return entry{}
	}
	return n
}

// A block is a record of an index. Holes have none.
type block struct {
	number int64
	hash   hash
}

// noBlock follows the last block of a file.
var noBlock = block{number: math.MaxInt64}

func (e *encoder) block(b block) {
	e.tag(tagData)
	e.number(uint64(b.number))
	e.raw(b.hash[:])
}

func (d *decoder) block() (b block) {
	if d.tag() == tagEnd {
		return noBlock
	}
	b.number = int64(d.number(math.MaxInt64/blockSize - 1))
	d.raw(b.hash[:])
	return b
}

// skip consumes the blocks or the descendants of an entry.
func (d *decoder) skip(n entry) {
	for depth := 0; ; n = d.entry() {
		switch n.tag {
		case tagDir, tagSubvolume:
			depth++
		case tagEnd:
			depth--
		case tagFile:
			for d.block() != noBlock {
			}
		}
		if depth <= 0 {
			return
		}
	}
}
