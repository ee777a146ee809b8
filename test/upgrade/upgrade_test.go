package upgrade

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

func TestMain(m *testing.M) {
	if !ownnet.Inside() {
		if err := releases.DownloadModules(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

//test:long
func TestReleasedDataStayWhole(t *testing.T) {
	bin := releases.Build(t, releases.V010)
	t.Run("of a cluster", func(t *testing.T) { upgradeCluster(t, bin) })
	t.Run("of a server alone", func(t *testing.T) { upgradeAlone(t, bin) })
	t.Run("of a server that was changed often", func(t *testing.T) { upgradeGrown(t, bin) })
}

// upgradeCluster takes a released cluster with something of everything in it to the present build,
// member by member and under writes. One member is offline meanwhile, and returns with the old build.
func upgradeCluster(t *testing.T, bin string) {
	all := servers.New(t, bin, 5)
	members := all[:3]
	servers.Form(members)
	fill(members)
	before := content(t, members[0])
	// The servers are started with other programs meanwhile; copies of them keep the released client.
	w := servers.Write(t, new(*members[0]).Try, new(*members[1]).Try)

	members[2].Stop(syscall.SIGKILL)
	members[0].Restart(binaries.Dir)
	members[2].Start()
	w.GoesOn()
	servers.Eventually(t, "the member that was offline catches up", func() error { return same(before, members[2]) })

	versions := func() string { return members[0].Incus("cluster", "list", "-c", "nv", "-f", "csv") }
	for _, leader := range members[:2] { // one of each build
		makeLeader(leader)
		servers.Await(t, `^m1,\d\S+\nm2,unnumbered\nm3,unnumbered$`, versions)
	}
	servers.Await(t, `versions_differ.* on m1; unnumbered on m2 and m3`, func() string {
		said, _ := members[0].Try(t.Context(), "cluster", "doctor") // the text counts
		return said
	})

	// One server of each build joins the mixed cluster, each by a member of the other build.
	members[1].Incus("profile", "create", "mixed-old")
	members[0].Incus("profile", "create", "mixed-new")
	all[3].Bin = members[0].Bin
	for i, s := range all[3:] {
		s.Start()
		s.Join(members[1-i].Incus("cluster", "add", "-q", s.Name))
	}
	w.GoesOn()
	for _, s := range all {
		s.Incus("profile", "show", "mixed-old")
		s.Incus("profile", "show", "mixed-new")
	}
	// A member of the released build would find only one of two volumes with the same name.
	second := []string{"storage", "volume", "create", "local", "photos", "--target", members[0].Name}
	if _, err := members[0].Try(t.Context(), second...); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("a second volume of the name in a mixed cluster: %v", err)
	}
	members[0].Incus("profile", "delete", "mixed-old")
	members[1].Incus("profile", "delete", "mixed-new")

	for _, s := range []*servers.Server{members[1], members[2], all[4]} {
		s.Restart(binaries.Dir)
		w.GoesOn()
	}
	w.End()
	members[0].Incus("cluster", "group", "show", "fast")
	for _, s := range all {
		servers.Eventually(t, s.Name+" has everything", func() error { return same(before, s) })
		servers.Eventually(t, s.Name+" has the last write", func() error { return w.Last(s.Try) })
	}
	servers.Eventually(t, "the cluster is whole", func() error {
		if out, err := members[0].Try(t.Context(), "cluster", "doctor"); err != nil || strings.Contains(out, "command_version") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	servers.Await(t, `^(m\d,\d\S+\n?){5}$`, versions)
	servers.Await(t, `success .* create profiles/mixed-new`, func() string {
		said, _ := members[2].Try(t.Context(), "cluster", "log", "mixed") // it has waited for the end of the upgrade
		return said
	})
	members[2].Incus(second...)
	members[2].Incus("storage", "volume", "delete", "local", "photos", "--target", members[0].Name)
	if err := same(before, members[1]); err != nil {
		t.Errorf("one of two volumes was deleted: %v", err)
	}
}

// makeLeader transfers the leadership to s.
func makeLeader(s *servers.Server) {
	s.T.Helper()
	servers.Eventually(s.T, s.Name+" leads", func() error {
		_, err := s.Try(s.T.Context(), "admin", "cluster", "transfer-leader", s.Name)
		return err
	})
}

// upgradeAlone opens the data of a released server that is no cluster.
func upgradeAlone(t *testing.T, bin string) {
	s := servers.New(t, bin, 1)[0]
	s.Start()
	s.Incus("storage", "create", "local", "dir")
	s.Incus("storage", "volume", "create", "local", "photos", "size=1GiB")
	s.Incus("config", "set", "user.owner=ops")
	before := content(t, s)
	s.Restart(binaries.Dir)
	if err := same(before, s); err != nil {
		t.Fatal(err)
	}
	s.Incus("storage", "volume", "set", "local", "photos", "user.a=1")
	s.Incus("storage", "volume", "delete", "local", "photos")
}

// fill configures something of everything.
func fill(members []*servers.Server) {
	first := members[0]
	for _, s := range members {
		first.Incus("storage", "create", "local", "dir", "--target", s.Name)
	}
	first.Incus("storage", "create", "local", "dir", "user.a=1")
	first.Incus("storage", "volume", "create", "local", "photos", "size=1GB", "--target", members[1].Name)
	first.Incus("project", "create", "shop", "-c", "limits.disk=1GiB", "-c", "restricted=true")
	first.Incus("storage", "volume", "create", "local", "wares", "size=2GiB", "--project", "shop")
	first.Incus("profile", "device", "add", "default", "root", "disk", "path=/", "pool=local", "--project", "shop")
	first.Incus("profile", "create", "web")
	first.Incus("profile", "set", "web", "limits.cpu=2")
	first.Incus("cluster", "group", "create", "fast")
	first.Incus("cluster", "group", "add", members[2].Name, "fast")
	first.Incus("config", "trust", "add", "tenant", "--restricted", "--projects", "shop")
	first.Incus("cluster", "add", "later")
	first.Incus("config", "set", "user.owner=ops")
}

// paths lead to all that a cluster configures.
var paths = []string{
	"/1.0/storage-pools?recursion=1", "/1.0/storage-pools/local/volumes/custom?recursion=1&all-projects=true", "/1.0/projects?recursion=1",
	"/1.0/profiles?recursion=1&all-projects=true", "/1.0/certificates?recursion=1",
}

// content is what a server answers for each of paths.
func content(t *testing.T, s *servers.Server) map[string]any {
	t.Helper()
	all := make(map[string]any)
	for _, path := range paths {
		var answer any
		if err := s.Get(path, &answer); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		all[path] = configured(answer)
	}
	return all
}

// configured leaves out what is not configured but follows from it, and may be said in more words by
// a later build: who uses a thing, on which members it is, and the members' own certificates.
func configured(value any) any {
	switch v := value.(type) {
	case []any:
		v = slices.DeleteFunc(v, func(item any) bool {
			object, ok := item.(map[string]any)
			return ok && object["type"] == "server"
		})
		value = v
		for i := range v {
			v[i] = configured(v[i])
		}
	case map[string]any:
		delete(v, "used_by")
		delete(v, "locations")
		delete(v, "restricted.networks.access") // format 6 writes these two
		delete(v, "restricted.networks.filtering")
		delete(v, "dns.include_hosts") // and this on the networks of tenants
		for key := range v {
			v[key] = configured(v[key])
		}
	}
	return value
}

// same tells how the content of a server differs from that of before.
func same(before map[string]any, s *servers.Server) error {
	for _, path := range paths {
		var now any
		if err := s.Get(path, &now); err != nil {
			return err
		}
		if diff := cmp.Diff(before[path], configured(now)); diff != "" {
			return fmt.Errorf("%s of %s (-before +now):\n%s", path, s.Name, diff)
		}
	}
	return nil
}
