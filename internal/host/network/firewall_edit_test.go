package network

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// recordNFT returns a function that returns the scripts which nft has been given since its last call.
func recordNFT(t *testing.T) func() string {
	program, err := exec.LookPath("nft")
	if err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	log := filepath.Join(dir, "scripts")
	wrapper := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = -f ] || exec %[2]s \"$@\"\ntee -a %[1]s | %[2]s \"$@\"\n", log, program)
	must(t, os.WriteFile(filepath.Join(dir, "nft"), []byte(wrapper), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() string {
		scripts, _ := os.ReadFile(log) // missing if nft has not run
		_ = os.Remove(log)
		return string(scripts)
	}
}

func forwardRule(n int) DNAT {
	return DNAT{
		Protocol: "tcp", Listen: netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n)}), ListenPorts: api.Ports{{First: 80, Last: 80}},
		Target: netip.AddrFrom4([4]byte{10, 77, 0, byte(2 + n%70)}), Subnet: netip.MustParsePrefix("10.77.0.0/24"),
	}
}

//test:norace
func TestChangeOfOneDNATRuleLeavesTheOthersAlone(t *testing.T) {
	m, scripts := newTestManager(t, t.TempDir(), "c1"), recordNFT(t)
	t.Cleanup(func() { must(t, m.SetDNAT(context.Background(), "fwdtest", "", nil)) })
	var rules []DNAT
	for n := range 100 {
		rules = append(rules, forwardRule(n))
	}
	// apply returns the number of commands, after comparing the result with chains that are written whole.
	apply := func() (commands int) {
		must(t, m.SetChain(t.Context(), Chain{Name: "absent"}))
		must(t, m.SetDNAT(t.Context(), "fwdtest", "", rules))
		commands = strings.Count(scripts(), "\n")
		for _, c := range dnatChains("fwdtest", "", rules) {
			got := shell(t, "nft list chain "+bridgeTable+" "+c.name)
			c.table = "inet reference"
			_, err := nft(t.Context(), c.script())
			must(t, err)
			want := shell(t, "nft list table inet reference; nft delete table inet reference")
			if want = strings.Replace(want, c.table, bridgeTable, 1); got != want {
				t.Fatalf("the rules are\n%s\nwant\n%s", got, want)
			}
		}
		scripts()
		return commands
	}
	apply()
	for n, at := range []int{0, 99, 40, 3, 85, 99, 0, 100, 50} {
		switch n / 3 {
		case 0:
			rules[at] = forwardRule(200 + n)
		case 1:
			rules = slices.Delete(rules, min(at, len(rules)-1), min(at+1, len(rules)))
		default:
			rules = slices.Insert(rules, min(at, len(rules)), forwardRule(300+n))
		}
		if commands := apply(); commands == 0 || commands > 12 {
			t.Errorf("change %d takes %d commands", n, commands)
		}
	}
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(rules), func(i, j int) { rules[i], rules[j] = rules[j], rules[i] })
	apply()

	handles, err := ruleHandles("dnat.fwdtest")
	must(t, err)
	// Another program changes the rules, but not their number.
	shell(t, fmt.Sprintf("nft 'delete rule %[1]s dnat.fwdtest handle %d; add rule %[1]s dnat.fwdtest counter'", bridgeTable, handles[7]))
	rules = rules[1:]
	apply()
}

func TestOnlyTheFlowsOfChangedListenAddressesAreExamined(t *testing.T) {
	before := []DNAT{forwardRule(1), forwardRule(2), forwardRule(3)}
	after := []DNAT{forwardRule(1), forwardRule(3), forwardRule(4)}
	after[1].Protocol = "udp"
	if from, to := changedRules(before, after); fmt.Sprint(from, to) != fmt.Sprint(before[1:], after[1:]) {
		t.Errorf("from %v to %v", from, to)
	}
	after[2].Listen = netip.IPv4Unspecified()
	if from, to := changedRules(before, after); len(from) != 3 || len(to) != 3 {
		t.Errorf("with a rule for all addresses: from %v to %v", from, to)
	}
}
