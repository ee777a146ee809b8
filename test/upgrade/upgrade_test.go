package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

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
	for n, commit := range []string{releases.V010, releases.V020, releases.V030, releases.V040, releases.V050} {
		t.Run(fmt.Sprint("format ", n+1), func(t *testing.T) {
			bin := releases.Build(t, commit)
			for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
				t.Run("a cluster is "+signal.String(), func(t *testing.T) { upgradeCluster(t, bin, signal) })
				t.Run("a server alone is "+signal.String(), func(t *testing.T) { upgradeAlone(t, bin, signal) })
			}
			if commit == releases.V010 {
				t.Run("a server that was changed often", func(t *testing.T) { upgradeGrown(t, bin) })
			}
		})
	}
}

// upgradeCluster takes a released cluster with something of everything in it to the present build. One member lags behind.
func upgradeCluster(t *testing.T, bin string, signal syscall.Signal) {
	members := servers.New(t, bin, 3)
	servers.Form(members)
	fill(members)
	before := content(t, members[0])
	makeLeader(members[0])
	members[2].Stop(signal)
	members[0].Incus("config", "set", "user.last=acknowledged")

	stopAll(members[:2], signal)
	startAll(members, binaries.Dir)
	for _, s := range members {
		awaitNewestFormat(s)
		if err := same(before, s); err != nil {
			t.Error(err)
		}
		if got := s.Incus("config", "get", "user.last"); got != "acknowledged" {
			t.Errorf("%s has the last write as %q", s.Name, got)
		}
	}
	members[0].Incus("cluster", "group", "show", "fast")
	awaitCleanDoctor(members[0])

	// The first release knew only one volume of a name.
	members[2].Incus("storage", "volume", "create", "local", "photos", "--target", members[0].Name)
	members[2].Incus("storage", "volume", "delete", "local", "photos", "--target", members[0].Name)
	if err := same(before, members[1]); err != nil {
		t.Errorf("one of two volumes was deleted: %v", err)
	}
}

// stopAll sends the signal to all daemons before it waits for any.
func stopAll(members []*servers.Server, signal syscall.Signal) {
	for _, s := range members {
		s.Signal(signal)
	}
	for _, s := range members {
		s.Stop(0)
	}
}

// startAll starts the programs of bin on all members, and waits until they are ready. None is ready alone.
func startAll(members []*servers.Server, bin string) {
	for _, s := range members {
		spawn(s, bin)
	}
	for _, s := range members {
		if err := s.Daemon.AwaitReady(time.Minute); err != nil {
			s.T.Fatal(err)
		}
	}
}

// spawn starts the daemon of bin, and waits until it answers.
func spawn(s *servers.Server, bin string) {
	s.Bin = bin
	s.Spawn(exec.Command(filepath.Join(bin, "incusd")))
	if err := s.Daemon.AwaitAnswer(time.Minute); err != nil {
		s.T.Fatal(err)
	}
}

func awaitCleanDoctor(s *servers.Server) {
	s.T.Helper()
	servers.Eventually(s.T, "the doctor reports no error", func() error {
		_, err := s.Try(s.T.Context(), "cluster", "doctor")
		return err
	})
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
func upgradeAlone(t *testing.T, bin string, signal syscall.Signal) {
	s := servers.New(t, bin, 1)[0]
	s.Start()
	s.Incus("storage", "create", "local", "dir")
	s.Incus("storage", "volume", "create", "local", "photos", "size=1GiB")
	s.Incus("config", "set", "user.owner=ops")
	before := content(t, s)
	s.Stop(signal)
	s.Bin = binaries.Dir
	s.Start()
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
	wares := []string{"storage", "volume", "create", "local", "wares", "--project", "shop"}
	if _, err := first.Try(first.T.Context(), append(wares, "size=2GiB")...); err != nil { // only the first release ignores the limit
		first.Incus(append(wares, "size=1GiB", "--target", first.Name)...)
	}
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
