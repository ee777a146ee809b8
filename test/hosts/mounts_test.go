package hosts

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/config/application"
	"incusd/test/internal/servers"
)

const hidesFiles = `The empty volume "[^"]+" would hide the files in `

func TestNewVolumeNeverHidesFiles(t *testing.T) {
	h := withApplications(t)
	h.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	h.incus("launch", "tiny", "system")
	h.launchScript("app", "true"+readyLoop, "-c", "oci.uid=0")
	for _, c := range []string{"system", "app"} {
		t.Log(c)
		named := func(script string) string { return strings.ReplaceAll(script, "NAME", c) }
		h.sh(named(`for dir in db moved ro shared; do echo $dir | incus file push -p --uid 33 - NAME/var/$dir/deep/rows; done
			incus file create --type symlink NAME/link /var/db
			for volume in a b c d; do incus storage volume create -q local NAME-$volume; done`), "")
		h.failsWith(named("incus storage volume attach local NAME-a NAME /link"), named(`(?s)`+hidesFiles+`"/link".*incus persist NAME /link`))
		h.sh(named("incus storage volume attach local NAME-b NAME b /missing; incus config device remove -q NAME b"), "")
		h.sh(named("incus persist -q NAME /var/moved; incus storage volume file pull local NAME-moved/deep/rows -"), "moved$")
		h.failsWith(named("incus storage volume attach local NAME-b NAME /var/moved/deep"), `they are on the disk`)

		h.sh(named("incus stop --force NAME"), "")
		h.failsWith(named("incus config device add NAME b disk pool=local source=NAME-b path=/var/ro readonly=true"), "read-only")
		h.sh(named(`incus storage volume attach local NAME-a NAME /link; incus storage volume file pull local NAME-a/deep/rows -
			echo other | incus storage volume file push -p - local NAME-c/sub/rows; incus start NAME
			incus storage volume attach local NAME-c NAME /var/shared
			incus exec NAME -- busybox sh -c 'cat /var/shared/sub/rows; busybox stat -c %u /var/db/deep/rows'`), "\ndb\n.*\nother\n33$")
		h.sh(named("incus storage volume file create --type directory local NAME-c/empty"), "")
		h.failsWith(named("incus config device add NAME b disk pool=local source=NAME-c/empty path=/var/ro"), "only a directory of the volume")

		h.sh(named("incus profile create -q NAME; incus profile add -q NAME NAME"), "")
		h.failsWith(named("incus profile device add NAME d disk pool=local source=NAME-d path=/var/ro"), hidesFiles)
		h.sh(named("incus profile device add -q NAME d disk pool=local source=NAME-d path=/elsewhere"), "")
	}

	t.Log("a launch, and a volume that was emptied")
	h.sh(`incus storage volume create -q local old; incus launch -q tiny first --volume new:/bin; incus launch -q tiny second --volume old:/bin
		incus exec first -- busybox true; incus exec second -- busybox true`, "")
	h.failsWith("incus launch tiny third --volume ro:/bin:ro", hidesFiles)
	h.sh(`incus exec system -- busybox rm -r /var/db/deep; incus restart --force system; incus config set system user.note=1
		incus exec system -- busybox ls /var/db`, "^$")
}

func TestRebuildHidesNoFilesOfTheImage(t *testing.T) {
	h := withApplications(t)
	h.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	next := servers.Image(t, "for dir in a b outer outer/x/inner; do mkdir -p rootfs/srv/$dir; echo new >rootfs/srv/$dir/file; done")
	h.incus("image", "import", next, "--alias", "next")
	h.sh(`incus launch tiny c --volume a:/srv/a --volume b:/srv/b:ro --volume outer:/srv/outer --volume inner:/srv/outer/x/inner
		incus exec c -- busybox chown 70:70 /srv/a`, "")
	h.sh("incus rebuild --force next c 2>&1", `"b" hides the new files in "/srv/b"`)
	h.sh("incus file pull c/srv/a/file -; incus exec c -- busybox stat -c %u /srv/a", "^new\n70$")
	h.sh("incus file pull c/srv/outer/file c/srv/outer/x/inner/file -", "^new\nnew$")

	t.Log("a rebuild that fails after the stop starts the container again")
	foreign := servers.Image(t, "sed -i 's/^architecture:.*/architecture: s390x/' metadata.yaml")
	h.incus("image", "import", foreign, "--alias", "foreign")
	const showPID = "incus list c -f csv -c p"
	before := h.sh(showPID, "")
	h.failsWith("incus rebuild --force foreign c", "The image is for s390x")
	if after := h.sh(showPID, `^\d+$`); after == before {
		t.Error("the container was not stopped")
	}
}

func TestFilesBeneathADiskOfAStoppedContainerAreRefused(t *testing.T) {
	h := withApplications(t)
	h.sh(`incus image import --alias tiny `+servers.TinyImage(t)+`; incus init tiny c; echo old | incus file push -p - c/srv/data/a
		incus file create --type symlink c/link /srv/data; incus file create --type symlink c/dangling /srv/data/new
		incus storage volume create local data; incus storage volume attach local data c /srv/data
		incus config device add c absent disk source=/missing path=/absent required=false`, "")
	in := "cd " + t.TempDir() + "; mkdir -p tree/data; echo new >tree/data/a; "
	for _, command := range []string{
		"push tree/data/a c/srv/data/a", "push -p tree/data/a c/srv/data/sub/a", "push tree/data/a c/link/", "push tree/data/a c/dangling",
		"push -r tree/data c/srv/", "create c/srv/data/b", "pull c/link/a -", "pull -r c/srv pulled", "delete c/srv/data/a", "delete -f c/srv",
	} {
		h.failsWith(in+"incus file "+command, "not mounted while the instance is stopped; .* incus storage volume file")
	}
	h.failsWith("incus query -X POST -d '{}' '/1.0/instances/c/files?path=/srv/data/a'", "not mounted while the instance is stopped")
	h.sh(`echo x | incus file push - c/srv/database; echo x | incus file push -p - c/absent/a
		incus start c; incus file pull c/srv/data/a c/absent/a -; incus file create c/srv/data/b`, "^old\nx$")
}

func TestExportOfARunningContainerIsOneMoment(t *testing.T) {
	h := withApplications(t)
	// The ballast between the logs takes the archive time to read.
	h.launchScript("c", `for n in 1 2 3; do for dir in /logs /volume; do mkdir -p $dir
			test -e $dir/$n.ballast || busybox head -c 3000000 /dev/urandom >$dir/$n.ballast; done; done
		while :; do for n in 1 2 3; do echo >>/logs/$n.log; echo >>/volume/$n.log; done; done &
		true`+readyLoop, "-c", "oci.uid=0", "--volume", "data:/volume")
	h.await("incus exec c -- busybox ls /volume", "3.log")
	for _, export := range []string{"incus export -q c -", "incus storage volume export -q local data -"} {
		var sizes []int
		for _, field := range strings.Fields(h.sh(export+` 2>/dev/null | tar tvz | awk '/[123]\.log$/ { print $3 }'`, "")) {
			size, _ := strconv.Atoi(field)
			sizes = append(sizes, size)
		}
		if len(sizes) != 3 || slices.Max(sizes)-slices.Min(sizes) > 1 {
			t.Errorf("%s: the logs have %v records", export, sizes)
		}
	}
}

func TestExportWithoutRoomForItsCopyNamesTheNextStep(t *testing.T) {
	h := withApplications(t)
	small := filepath.Join(h.dir, "small")
	h.must(os.Mkdir(small, 0o711))
	h.must(syscall.Mount("tmpfs", small, "tmpfs", 0, "size=256m,mode=0711"))
	t.Cleanup(func() { _ = syscall.Unmount(small, syscall.MNT_DETACH) })
	h.sh(`incus storage create small dir source=`+small+`; incus storage volume create small data
		head -c 140M /dev/zero | incus storage volume file push - small data/big`, "")
	h.launchScript("c", "true"+readyLoop, "--volume", "small/data:/data")
	const export = `incus storage volume export small data "$INCUS_DIR/data.tar" --compression none`
	h.failsWith(export, "(?s)MiB free.*stop the container")
	h.sh("incus stop --force c; "+export, "exported")

	t.Log("a forced deletion ends an export that reads in place")
	h.sh(`incus delete c; incus storage volume delete small data; incus create -q --empty big --storage small
		head -c 140M /dev/zero | incus file push -p - big/file`, "")
	h.sh(`{ incus export -q big - --compression none || echo failed >"$INCUS_DIR/result"; } | {
			head -c 1; incus delete big 2>&1 || incus delete --force big; cat >/dev/null; }
		cat "$INCUS_DIR/result"`, `(?s)busy running a "copy" operation.*\nfailed`)
}

func TestRecreatedContainerFindsItsVolumeAndItsPort(t *testing.T) {
	one, _ := twoMembers(t)
	config := application.Config{Args: []string{"sh", "-ec", "true" + readyLoop}, Volumes: []string{"/data"}}
	metadata, rootfs := servers.ApplicationImage(t, config, "mkdir rootfs/data")
	one.incus("image", "import", metadata, rootfs, "--alias", "app")
	const addPort = "incus network forward port add net0 192.0.2.50 tcp "
	one.sh(`incus network create net0 bridge.mode=overlay ipv4.address=10.30.0.1/24 ipv6.address=none
		for member in server1 server2; do incus storage create other dir --target $member; done; incus storage create other dir
		incus launch app app -n net0 --target server2 --volume app-data:/data; echo kept | incus file push - app/data/rows
		incus create app live -n net0; `+addPort+`80,443 app --create; `+addPort+`81 live; incus delete --force app`, "")
	one.sh("incus network forward list net0 2>&1", `192.0.2.50 leads to 10\.30\.0\.\d+, which no instance has`)

	const kept = `(?s)unused volume "app-data" on server2.*--volume app-data:/data.*incus storage volume rename local app-data`
	one.sh("incus launch app app --target server1 2>&1", kept)
	one.failsWith("incus persist app /data", kept)
	one.incus("delete", "--force", "app")
	one.failsWith("incus launch app app --storage other --volume app-data:/data", "to use it, write local/app-data")
	one.sh("incus launch -q app app -n net0 --volume app-data:/data; incus file pull app/data/rows -", "^kept$")

	one.failsWith(addPort+"81 app", "Duplicate listen port 81")
	one.sh(addPort+"80 app 2>&1", "entry for tcp port 80,443 was replaced")
	if shown := one.sh("incus network forward show net0 192.0.2.50", "/1.0/instances/app"); strings.Contains(shown, "dead_targets") {
		t.Errorf("the forward is\n%s", shown)
	}
	one.sh("incus network forward show net0 192.0.2.50 | incus network forward edit net0 192.0.2.50", "")
}
