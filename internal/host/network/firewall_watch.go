package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"incusd/internal/base/wait"
	"incusd/internal/host/nfnetlink"
)

const (
	// restoreInterval is the minimum time between two comparisons of the rules.
	restoreInterval = 100 * time.Millisecond
	// restoreRetry is the time until the next comparison after a failure, or while notifications are unavailable.
	restoreRetry = 5 * time.Second
	// outdatedHandle is the handle of no table. With it, the next comparison applies all chains.
	outdatedHandle = "outdated"
)

// WatchFirewall restores the nftables rules of bridges and NICs whenever another program deletes or replaces them, as a
// reload of the host's firewall does. It also receives the packets that ACLs log. It returns when ctx ends.
func (m *Manager) WatchFirewall(ctx context.Context) {
	if err := m.loadFilters(); err != nil {
		m.cfg.Log.Warn("cannot load the NIC filters of running containers; they are not restored after a flush", "err", err)
	}
	wake := make(chan struct{}, 1)
	notify := func() { wait.Notify(wake) }
	var listener sync.WaitGroup
	defer listener.Wait()
	listener.Go(func() { m.receiveACLLog(ctx) })
	listener.Go(func() {
		for ok := true; ok; ok = wait.Sleep(ctx, restoreRetry) {
			watchChanges(ctx, notify)
			notify()
		}
	})
	var retry <-chan time.Time
	var err error // of the last comparison
	for wait.Sleep(ctx, restoreInterval) {
		select {
		case <-wake:
		case <-retry:
		case <-ctx.Done():
			return
		}
		retry = nil
		// Listing the rules of many NICs takes longer than changing one, so the daemon's own changes start no comparison.
		if foreign := m.firewall.transactions.takeForeign(); !foreign && err == nil {
			continue
		}
		err = errors.Join(m.restoreACLs(ctx), m.restoreRules(ctx))
		switch {
		case errors.Is(err, netlink.ErrDumpInterrupted): // by a concurrent change, so the list may lack rules that exist
			notify()
		case err != nil && ctx.Err() == nil:
			m.cfg.Log.Warn("cannot restore nftables rules; retrying", "err", err)
			retry = time.After(restoreRetry)
		}
	}
}

// loadFilters adds the filters that an earlier daemon installed to the desired state.
func (m *Manager) loadFilters() error {
	containers, problems := os.ReadDir(m.nicDir(""))
	if errors.Is(problems, fs.ErrNotExist) {
		return nil
	}
	for _, container := range containers {
		problems = errors.Join(problems, m.loadFiltersOf(container.Name()))
	}
	return problems
}

func (m *Manager) loadFiltersOf(container string) error {
	defer m.nics.Lock(container)()
	m.firewall.Lock()
	defer m.firewall.Unlock()
	devices, problems := m.plugged(container)
	for _, device := range devices {
		record, _, err := m.readNICRecord(container, device)
		problems = errors.Join(problems, err)
		if c := filterChain(record.NIC, record.Plugged.HostName); len(c.rules) > 0 {
			m.firewall.chains[c.chainID] = c
		}
	}
	return problems
}

// restoreRules applies the chains that have lost rules, or all if their table has been replaced. It does not compare their
// contents: members that share a bridge would overwrite each other's rules endlessly while only one has applied a change.
func (m *Manager) restoreRules(ctx context.Context) error {
	f := &m.firewall
	f.Lock()
	defer f.Unlock()
	replaced := f.isReplaced()
	damaged, err := damagedChains(f.chains, func(found, desired int) bool { return found >= desired && !replaced })
	if err != nil {
		return err
	}
	if replaced {
		f.handle = "" // the first script adopts the new table, so that a further replacement is noticed
	}
	if len(damaged) == 0 {
		return nil
	}
	m.cfg.Log.Warn("another program deleted nftables rules of this daemon; restoring them", "chains", len(damaged))
	var script strings.Builder
	for _, c := range damaged {
		script.WriteString(c.script())
	}
	if f.run(ctx, script.String()) == nil {
		return nil
	}
	var problems error
	for _, c := range damaged { // one chain must not block the others
		if err := f.run(ctx, c.script()); err != nil {
			problems = errors.Join(problems, fmt.Errorf("chain %s of table %s: %w", c.name, c.table, err))
			if c.networkID != "" {
				m.healthChanged(c.networkID)
			}
		}
	}
	if replaced && problems != nil {
		f.handle = outdatedHandle
	}
	return problems
}

// damagedChains returns the chains whose number of rules isIntact rejects.
func damagedChains(chains map[chainID]chain, isIntact func(found, desired int) bool) ([]chain, error) {
	if len(chains) == 0 {
		return nil, nil
	}
	counts, err := countRules()
	if err != nil {
		return nil, fmt.Errorf("list the nftables rules: %w", err)
	}
	var damaged []chain
	for id, c := range chains {
		if isIntact(counts[id], len(c.rules)) {
			continue
		}
		if c.link == "" {
			damaged = append(damaged, c)
			continue
		}
		link, err := find(c.link)
		if err != nil {
			return nil, err
		}
		if link != nil { // the kernel removes a NIC's chain with its interface
			damaged = append(damaged, c)
		}
	}
	return damaged, nil
}

// countRules returns the number of rules per chain, in the families that this daemon uses.
func countRules() (map[chainID]int, error) {
	counts := map[chainID]int{}
	for name, family := range map[string]uint8{"inet": unix.NFPROTO_INET, "netdev": unix.NFPROTO_NETDEV} {
		rules, err := nfnetlink.Query(unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, family)
		if err != nil {
			return counts, err
		}
		for _, rule := range rules {
			counts[chainID{name + " " + nfnetlink.Text(rule, unix.NFTA_RULE_TABLE), nfnetlink.Text(rule, unix.NFTA_RULE_CHAIN)}]++
		}
	}
	return counts, nil
}

// watchChanges calls notify once it has subscribed, and whenever rules of this daemon may have been changed. It returns
// when ctx ends or the subscription fails, as it does without CAP_NET_ADMIN.
func watchChanges(ctx context.Context, notify func()) {
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, socket.Close)()
	notify()
	for {
		messages, _, err := socket.Receive()
		if errors.Is(err, unix.ENOBUFS) || slices.ContainsFunc(messages, changesOwnRules) {
			notify()
		} else if err != nil {
			return
		}
	}
}

func changesOwnRules(message syscall.NetlinkMessage) bool {
	switch message.Header.Type & 0xff {
	case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_NEWCHAIN:
		return false
	case unix.NFT_MSG_NEWSET, unix.NFT_MSG_DELSET, unix.NFT_MSG_NEWSETELEM, unix.NFT_MSG_DELSETELEM: // only rules are compared
		return false
	}
	// Messages about tables, chains and rules all name the table in the same attribute.
	return strings.HasPrefix(nfnetlink.Text(message.Data, unix.NFTA_RULE_TABLE), tablePrefix)
}
