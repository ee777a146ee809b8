package state

import (
	"net/netip"
	"os"
	"strings"
	"testing"
)

// test/docs checks the other objects of the list.
func TestKeysOfIncusAreAccepted(t *testing.T) {
	list, err := os.ReadFile("../../test/docs/testdata/incus-keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	for object, check := range map[string]func(config map[string]string) error{
		"cluster":       new(readTx).checkMemberConfig,
		"cluster_group": func(config map[string]string) error { return checkGroup(&Group{Config: config}) },
		"network_forward": func(config map[string]string) error {
			_, err := New().View().read().forwardConfig(config, netip.Addr{}, nil)
			return err
		},
	} {
		_, rest, found := strings.Cut(string(list), "["+object+"]")
		names, _, _ := strings.Cut(rest, "[")
		if !found || check(map[string]string{"no.such.key": ""}) == nil {
			t.Errorf("%s is not checked", object)
		}
		for _, key := range strings.Fields(strings.NewReplacer("*", "x", "ARCHITECTURE", "x86_64").Replace(names)) {
			if err := check(map[string]string{key: ""}); err != nil {
				t.Errorf("%s: %v", object, err)
			}
		}
	}
}
