package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/cmd/incus/internal/conf"
)

// addresses turns "a b" into the host:port of each letter, with a prefix.
func addresses(prefix, hosts string) (list []string) {
	for host := range strings.FieldsSeq(hosts) {
		list = append(list, prefix+host+":8443")
	}
	return list
}

func TestRemoteFollowsTheMembers(t *testing.T) {
	type use struct{ members, through, want string }
	for name, test := range map[string]struct {
		configured string
		uses       []use
	}{
		"renewal":                {"a", []use{{"a b", "a", "a b"}, {"a b c d", "a", "a b c d"}, {"c d", "c", "c d"}}},
		"load balancer":          {"lb", []use{{"a b", "lb", "lb"}, {"c", "lb", "lb"}}},
		"load balancer and more": {"lb a", []use{{"a b", "lb", "lb a b"}, {"c", "lb", "lb c"}}},
		"member has moved":       {"a", []use{{"a", "a", "a"}, {"b", "a", "a b"}, {"b", "b", "b"}}},
		"address is reused":      {"a b", []use{{"a b", "a", "a b"}, {"b", "b", "b"}, {"a b", "b", "b a"}}},
	} {
		r := conf.Remote{Addrs: addresses("https://", test.configured)}
		for _, u := range test.uses {
			r.Learned = followMembers(r, addresses("", u.members), u.through+":8443")
			if got := r.CurrentAddrs(); !slices.Equal(got, addresses("https://", u.want)) {
				t.Errorf("%s: with the members %s the remote has %v, want %s", name, u.members, got, u.want)
			}
		}
	}
}

func TestOlderCommandDoesNotOverwriteLearnedAddresses(t *testing.T) {
	dirs := conf.Dirs{User: t.TempDir()}
	configure := func(hosts string) {
		t.Helper()
		if _, err := conf.Update(dirs, func(c *conf.Config) error {
			c.Put("prod", conf.Remote{Protocol: conf.ProtocolIncus, Addrs: addresses("https://", hosts)})
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	require := func(want string) conf.Remote {
		t.Helper()
		c, err := conf.Read(dirs)
		if err != nil {
			t.Fatal(err)
		}
		r, _ := c.Remote("prod")
		if got := r.CurrentAddrs(); !slices.Equal(got, addresses("https://", want)) {
			t.Fatalf("the remote has %v, want %s", got, want)
		}
		return r
	}
	finish := func(r conf.Remote, members string) {
		t.Helper()
		if err := conf.SaveLearned(dirs, "prod", r, followMembers(r, addresses("", members), "a:8443")); err != nil {
			t.Fatal(err)
		}
	}
	configure("a")
	atStart := require("a")
	finish(atStart, "a c")
	finish(atStart, "a b")
	atStart = require("a c")

	configure("lb")
	finish(atStart, "a d")
	require("lb")

	configure("a")
	if err := os.WriteFile(filepath.Join(dirs.User, "members", "prod.json"), []byte(`{"addrs":`), 0o600); err != nil {
		t.Fatal(err)
	}
	finish(require("a"), "a e")
	require("a e")
}
