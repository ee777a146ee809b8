package network

import (
	"errors"
	"fmt"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestListThatChangesWhileItIsReadIsUsed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		interrupted, asked int
	}{
		"quiet": {0, 1}, "once": {1, 2}, "for ever": {1000, dumpAttempts},
	} {
		asked := 0
		got, err := retryDump(func() ([]int, error) {
			asked++
			if asked <= c.interrupted {
				return []int{asked}, netlink.ErrDumpInterrupted
			}
			return []int{asked}, nil
		})
		if err != nil || asked != c.asked || len(got) != 1 || got[0] != c.asked {
			t.Errorf("%s: %v, %v, asked %d times", name, got, err, asked)
		}
	}
	broken := errors.New("broken")
	if _, err := retryDump(func() ([]int, error) { return nil, broken }); !errors.Is(err, broken) {
		t.Errorf("another failure: %v", err)
	}
}

// This asks the real kernel. Its list must be so long that it is sent in several parts.
func TestInterfacesAreListedWhileOthersComeAndGo(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	for i := range 40 {
		link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: fmt.Sprintf("still%d", i)}}
		must(t, netlink.LinkAdd(link))
		t.Cleanup(func() { netlink.LinkDel(link) })
	}
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-stop:
				return
			default:
			}
			link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "busy"}}
			if netlink.LinkAdd(link) == nil {
				_ = netlink.LinkDel(link)
			}
		}
	}()
	defer func() { close(stop); <-ended }()
	for range 100 {
		if all, err := m.Interfaces(); err != nil || len(all) < 40 {
			t.Fatalf("%d interfaces, %v", len(all), err)
		}
		if _, err := m.State("lo"); err != nil {
			t.Fatal(err)
		}
		if _, err := m.FillIn("bridge", nil); err != nil {
			t.Fatal(err)
		}
	}
}
