package network

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestNICRecordIsReplacedInsteadOfRewritten(t *testing.T) {
	m := &Manager{cfg: Config{Dir: t.TempDir()}}
	record, old := nicRecord{NIC: NIC{Container: "c1", Device: "eth0"}}, filepath.Join(t.TempDir(), "old")
	must(t, m.writeNICRecord(record))
	must(t, os.Link(filepath.Join(m.nicDir("c1"), "eth0"), old))
	before, _ := os.ReadFile(old)
	record.Changing = true
	must(t, m.writeNICRecord(record))
	if after, err := os.ReadFile(old); err != nil || !slices.Equal(before, after) {
		t.Errorf("a failed write could have truncated the record: it has become %s (%v)", after, err)
	}
	if got, _, err := m.readNICRecord("c1", "eth0"); err != nil || !got.Changing {
		t.Errorf("the record is %+v: %v", got, err)
	}
}
