package network

import (
	"context"
	"sync"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"incusd/internal/host/nfnetlink"
)

// nftaTableHandle is NFTA_TABLE_HANDLE, which package unix lacks.
const nftaTableHandle = 4

// transactions runs this daemon's nft scripts, and tells them from the changes of other programs by the generation of the
// ruleset, which the kernel increments with each transaction. No other lock is taken while its lock is held.
type transactions struct {
	mu sync.Mutex
	// generation is the last one that was observed. foreign is true if another program has caused an earlier one.
	generation uint32
	foreign    bool
}

// run runs a script, which must change something.
func (t *transactions) run(ctx context.Context, script string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observe()
	_, err := nft(ctx, script)
	if err == nil {
		t.generation++
	}
	return err
}

// takeForeign reports whether another program may have changed the ruleset since the last call.
func (t *transactions) takeForeign() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observe()
	foreign := t.foreign
	t.foreign = false
	return foreign
}

func (t *transactions) observe() {
	expected := t.generation
	t.generation = nfnetlink.Generation()
	t.foreign = t.foreign || t.generation == 0 || t.generation != expected
}

// bridgeTableHandle returns a value that changes whenever bridgeTable is created; "" if the table does not exist.
func bridgeTableHandle() string {
	replies, err := nfnetlink.Query(unix.NFT_MSG_GETTABLE, 0, unix.NFPROTO_INET, nl.NewRtAttr(unix.NFTA_TABLE_NAME, nl.ZeroTerminated(tablePrefix)))
	if err != nil || len(replies) == 0 {
		return ""
	}
	return string(nfnetlink.Attribute(replies[0], nftaTableHandle))
}
