package network

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/internal/testenv/poll"
)

func TestOutdatedCopyOfTheRulesetIsReplaced(t *testing.T) {
	l := newACLLab(t)
	ctx, cancel := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() { l.WatchFirewall(ctx) })
	defer watcher.Wait()
	defer cancel()
	l.plug("db", 1, Settings{})
	configure := func(port string) {
		must(t, l.set(map[string]ACL{"db": ingress("protocol=udp dport=" + port)}, map[string]Policy{"db": policyWith("db")}))
		rules := []string{"udp dport " + port + " drop"}
		must(t, l.SetChain(t.Context(), Chain{Name: "test", Hook: "type filter hook input priority 0", Rules: rules}))
	}
	t.Cleanup(func() { must(t, l.SetChain(context.Background(), Chain{Name: "test"})) })
	saved := filepath.Join(t.TempDir(), "nftables.conf")
	configure("1111")
	all, onlyACLs := shell(t, "nft list ruleset"), shell(t, "nft list table inet "+l.aclTable())
	configure("2222")
	for _, script := range []string{"flush ruleset\n" + all, onlyACLs} {
		must(t, os.WriteFile(saved, []byte(script+"\n"), 0o600))
		shell(t, "nft -f "+saved)
		poll.Require(t, 20*time.Second, fmt.Sprintf("the repair after loading %.40q", script), func() error {
			if rules := shell(t, "nft list ruleset"); strings.Contains(rules, "dport 1111") || strings.Count(rules, "dport 2222") != 3 {
				return fmt.Errorf("the rules are:\n%s", rules)
			}
			return nil
		})
	}
}

func TestOwnTransactionsAreNotTakenForForeignOnes(t *testing.T) {
	l := newACLLab(t)
	transactions := &l.firewall.transactions
	transactions.takeForeign()
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	l.plug("db", 1, Settings{Filter: Filter{MAC: true}})
	if transactions.takeForeign() {
		t.Error("the daemon's own changes start a comparison")
	}
	shell(t, "nft 'add table inet other; delete table inet other'")
	must(t, l.Unplug(t.Context(), "db", ""))
	if !transactions.takeForeign() {
		t.Error("a change of the daemon hides that of another program")
	}
}

func TestContainerIsUnpluggedInOneTransaction(t *testing.T) {
	l := newACLLab(t)
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	for _, n := range []string{"1", "2", "3"} {
		_, err := l.Plug(t.Context(), NIC{Container: "db", Device: "eth" + n, Kind: "bridged", Parent: "br0", HWAddr: "02:00:00:00:00:0" + n})
		must(t, err)
	}
	before := l.firewall.transactions.generation
	must(t, l.Unplug(t.Context(), "db", ""))
	if count := l.firewall.transactions.generation - before; count != 1 {
		t.Errorf("it takes %d", count)
	}
}
