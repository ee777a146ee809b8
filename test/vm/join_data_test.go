//go:build vm

package vm

import (
	"fmt"
	"testing"
)

// TestJoinWithData joins a server with running containers on ZFS and on thin LVM, both in loop files. One pool of each driver keeps
// its name, and the other gets that of a pool of the cluster.
func TestJoinWithData(t *testing.T) {
	one, two := newServer(t, "zfs"), newGuest(t, "server2")
	const lvm = " lvm size=1GiB volume.size=64MiB; "
	one.sh("incus storage create thin" + lvm + "incus storage create new-thin" + lvm + `incus storage create new-zfs zfs size=1GiB
		incus config set core.https_address=192.0.2.101:8443; incus cluster enable server1`)
	two.sh("incus storage create thin" + lvm + "incus storage create old-thin" + lvm + `incus storage create default zfs size=1GiB
		incus storage create old-zfs zfs size=1GiB; incus network create own; incus network attach-profile own default eth0`)
	two.importTiny()
	each := func(age, script string) string {
		return fmt.Sprintf("for pair in a:default b:thin c:%[1]s-zfs d:%[1]s-thin; do c=${pair%%:*} p=${pair#*:}; %s; done", age, script)
	}
	two.sh(each("old", `incus launch tiny $c -s $p; incus storage volume create $p data-$c size=32MiB
		incus storage volume attach $p data-$c $c /data; incus exec $c -- sh -c 'echo old >/marker'; incus snapshot create $c before
		incus exec $c -- sh -c 'echo root >/marker; echo volume >/data/marker'`))
	const pids, read = "pgrep -x init | xargs", "incus exec $c -- cat /marker /data/marker"
	running := two.await(pids, `^\d+ \d+ \d+ \d+$`)

	two.sh(fmt.Sprintf(`echo 'cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %q, keep_data: true, rename: [
		{entity: storage-pool, name: old-zfs, new_name: new-zfs}, {entity: storage-pool, name: old-thin, new_name: new-thin}]}' |
		tr -d '\t\n' | incus admin init --preseed`, one.sh("incus cluster add -q server2")))
	two.says(pids, "^"+running+"$")
	one.says(each("new", read), "^(root\nvolume\n?){4}$")
	two.says("ls /var/lib/incus/disks | xargs; incus admin recover list -f csv", "^default.img new-thin.img new-zfs.img thin.img$")

	two.says("incus storage set new-zfs size=2GiB --target server2; zpool list -H -o size old-zfs", `^1\.\d+G$`)

	two.reboot()
	one.await("incus list -f csv -c s | xargs", "^RUNNING RUNNING RUNNING RUNNING$")
	one.sh(each("new", "incus move -q $c --target server1 --stateless --refresh")) // it warns that they share a bridge
	one.says(each("new", read), "^(root\nvolume\n?){4}$")
	one.says(each("new", "incus stop -f $c; incus snapshot restore $c before --diskonly 2>/dev/null; incus file pull $c/marker -"), "^(old\n?){4}$")
}
