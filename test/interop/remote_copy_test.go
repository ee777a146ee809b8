package interop

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/api"
	incusclient "incusd/client"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// mustRun runs each line of a script as a command of the client. After " => " comes a text that its output must contain.
func (d *daemon) mustRun(script string) {
	d.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		step, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		if status, text := d.try("incus " + step); status != 0 || !strings.Contains(text, want) {
			d.t.Fatalf("%s in %s: exit code %d, want %q in: %s", step, d.dir, status, want, text)
		}
	}
}

// serve gives a daemon a pool, the container c and the volume v, and makes it listen.
func (d *daemon) serve(image, address string) {
	d.t.Helper()
	d.t.Cleanup(func() { d.try("incus stop --all --force") })
	d.mustRun(`
		admin waitready --timeout 90
		config set core.https_address=` + address + `
		storage create p dir
		profile device add default root disk path=/ pool=p
		image import ` + image + ` --alias tiny
		create tiny c
		snapshot create c s0
		storage volume create p v
		storage volume snapshot create p v s0`)
}

// addRemote makes other the remote "far" of d's client.
func (d *daemon) addRemote(other *daemon) {
	d.t.Helper()
	_, token := other.try("incus config trust add -q client")
	d.mustRun("remote add far " + token)
}

func startOurs(t *testing.T, client string) (*daemon, *servers.Server) {
	s := servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
	return &daemon{t: t, dir: s.Dir, client: client, conf: t.TempDir()}, s
}

//test:long
func TestIncusClientCopiesAndMovesBetweenOurServers(t *testing.T) {
	servers.NeedContainers(t)
	client, image := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t)
	near, first := startOurs(t, client)
	far, second := startOurs(t, client)
	near.serve(image, first.Address)
	far.serve(image, second.Address)
	near.addRemote(far)
	for _, mode := range []string{"pull", "push", "relay"} {
		near.mustRun(strings.ReplaceAll(`
			copy c far:MODE --mode MODE
			snapshot create c MODE
			copy c far:MODE --mode MODE --refresh
			snapshot list far:MODE -f csv => MODE,
			copy c/s0 far:MODE-s0 --mode MODE
			move far:MODE local: --mode MODE --instance-only
			storage volume copy p/v far:p/MODE --mode MODE
			storage volume snapshot create p v MODE
			storage volume copy p/v far:p/MODE --mode MODE --refresh
			storage volume copy p/v/s0 far:p/MODE-s0 --mode MODE
			storage volume move far:p/MODE local:p/MODE --mode MODE
			storage volume snapshot list p MODE -f csv => MODE,`, "MODE", mode))
	}
	// The client sends the settings of a refresh only after the data. The server must refuse them before.
	near.mustRun("copy c far:kept\ncopy c kept\nsnapshot create c later")
	for _, copied := range []string{"kept", "far:kept"} {
		near.expect("incus copy c "+copied+" --refresh -c limits.memory=much", "1 limits.memory")
		near.expect("incus snapshot show "+copied+" later", "1 not found")
	}
	near.mustRun("start c")
	near.expect("incus move c far:moved", "1 Unable to perform live container migration")
	near.mustRun("config set c security.protection.delete=true")
	near.expect("incus move c far:moved --stateless", "1 delete protection")
	near.mustRun("config unset c security.protection.delete")
	near.mustRun("move c far:moved --stateless\nlist far: -c ns -f csv => moved,RUNNING")
}

//test:long
func TestIncusClientRefreshesTheVolumesOfACopyAndKeepsItsSafeguards(t *testing.T) {
	servers.NeedContainers(t)
	d, s := startOurs(t, servers.IncusClientDir(t)+"/incus")
	d.serve(servers.TinyImage(t), s.Address)
	d.mustRun(`
		copy c plain
		config set plain snapshots.schedule=@daily
		copy c plain --refresh
		config get plain snapshots.schedule => @daily
		config device add c v disk pool=p source=v path=/v
		copy c standby --refresh
		config device get standby v source => standby-v
		storage volume file create p v/first
		copy c standby --refresh -c user.note=new
		config get standby user.note => new
		config device get standby v source => standby-v
		storage volume file pull p standby-v/first -
		storage volume create p w
		config device add c w disk pool=p source=w path=/w
		copy c standby --refresh
		config device get standby w source => standby-w
		storage create q dir
		copy c elsewhere --storage q
		copy c elsewhere --refresh
		config device get elsewhere root pool => q
		storage volume file create p standby-v/own
		copy c standby --refresh -d v,source=standby-v
		storage volume file pull p standby-v/own -`)
}

// The client's move is a copy and a deletion, between which this test accesses the files.
//
//test:long
func TestWriteDuringAMoveOfIncusClientKeepsTheSource(t *testing.T) {
	servers.NeedContainers(t)
	client, image := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t)
	near, first := startOurs(t, client)
	far, second := startOurs(t, client)
	near.serve(image, first.Address)
	far.serve(image, second.Address)
	near.addRemote(far)
	near.mustRun("storage volume copy p/v far:p/v2\nstorage volume snapshot create p v late")
	near.expect("incus storage volume delete p v", "1 snapshotted")

	from, to := incusclient.Unix(first.Dir+"/unix.socket", incusclient.Options{}), incusclient.Unix(second.Dir+"/unix.socket", incusclient.Options{})
	send := func() {
		t.Helper()
		c, _, err := from.Instance(t.Context(), "c")
		if err == nil {
			err = incusclient.RemoteCopy{Source: from, Target: to}.Instance(t.Context(), "c", api.InstancesPost{Name: "moved", InstancePut: c.InstancePut})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	send()
	near.mustRun("file push " + client + " c/root/late")
	near.expect("incus delete c", "1 has files that were changed")
	near.mustRun("delete far:moved")
	send()
	near.mustRun("file pull c/root/late - => exec\ndelete c")
}

//test:long
func TestCopiesToAndFromIncusPointToExportAndImport(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "pivot_root", "nsenter", "ip"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	debianClient, image := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t)
	dir, pid := startIncusProcess(t)
	servers.Must(t, "", nil, "sh", "-ec", fmt.Sprintf(`
		ip link add to-incus type veth peer name to-ours netns %[1]d
		ip address add 10.231.0.1/30 dev to-incus
		ip link set to-incus up
		nsenter -t %[1]d -n sh -ec 'ip address add 10.231.0.2/30 dev to-ours; ip link set to-ours up'`, pid))
	incus := &daemon{t: t, dir: dir, client: debianClient, conf: t.TempDir()}
	ours, _ := startOurs(t, debianClient)
	incus.serve(image, "10.231.0.2:8443")
	ours.serve(image, "10.231.0.1:8443")
	ours.addRemote(incus)

	attempts := 0
	for _, ours.client = range []string{debianClient, binaries.Dir + "/incus"} {
		for _, command := range []string{"copy c far:NAME", "copy far:c local:NAME", "storage volume copy p/v far:p/NAME", "storage volume copy far:p/v local:p/NAME"} {
			for _, mode := range []string{"pull", "push", "relay"} {
				attempts++
				step := "incus " + strings.ReplaceAll(command, "NAME", fmt.Sprint("copy", attempts)) + " --mode " + mode
				begun := time.Now()
				status, text := ours.try(step)
				t.Logf("%s (%s): %s", step, time.Since(begun), text)
				if status == 0 || !strings.Contains(text, "incus export and incus import") || strings.Contains(text, "Timed out") {
					t.Errorf("%s with %s: exit code %d: %s", step, ours.client, status, text)
				}
			}
		}
	}
	for list, want := range map[string]string{"list": "c", "storage volume list p type=custom": "v"} {
		if _, got := ours.try("incus " + list + " -c n -f csv"); got != want {
			t.Errorf("%s: %s", list, got)
		}
	}
}
