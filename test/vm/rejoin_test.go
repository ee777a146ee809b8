//go:build vm

package vm

import "testing"

// TestRejoinAfterARestore restores a cluster backup on server1, which has lost everything. Then server2 rejoins with ZFS and
// thin LVM pools, whose volumes were moved or renamed after that backup.
func TestRejoinAfterARestore(t *testing.T) {
	one, two := newPair(t, "zfs", "incus storage create thin lvm size=2GiB volume.size=64MiB; incus project create other")
	// each runs a script with one pool in $p and the other in $q.
	each := func(script string) string {
		return `volume() { incus -q storage volume "$@"; }
			for pair in default:thin thin:default; do p=${pair%:*} q=${pair#*:}; ` + script + "; done"
	}
	const pids = "pgrep -x init | xargs"
	two.sh(each(`incus launch tiny on-$p -s $p --target server2; incus exec on-$p -- sh -c 'echo root >/marker'
		for v in from-$p early late old-name; do
			volume create $p $v size=32MiB --target server2; echo before | volume file push - $p $v/marker
			volume snapshot create $p $v; echo after | volume file push - $p $v/marker
		done`))
	running := two.await(pids, `^\d+ \d+$`)
	one.sh("incus admin cluster backup - >cluster.backup")
	two.sh(each(`volume move $p/from-$p $q/from-$p; volume rename $p old-name new-name
		for v in early late; do volume move $p/$v $p/$v --target-project other; done`))

	two.sh("systemctl stop incus.socket incus.service")
	one.sh("dpkg --purge incusd; rm -rf /var/lib/incus; ip link delete incusbr0; dpkg --install /share/incusd.deb")
	one.sh("incus admin cluster restore cluster.backup --name server1 --yes")
	two.sh("systemctl start incus.socket incus.service")
	two.sh(joinScript("192.0.2.102", one.sh("incus cluster replace -q server2")))
	one.await("incus list -f csv -c s | xargs", "^RUNNING RUNNING$")
	one.says(each("incus exec on-$p -- cat /marker"), "^root\nroot$")
	two.says(pids, "^"+running+"$")
	two.await(`incus cluster doctor | grep no_data | grep -oE '(default|thin)/[a-z-]+' | sort | xargs`,
		"^default/early default/from-default default/late thin/early thin/from-thin thin/late$")

	// The outdated entries are deleted before the recovery, except those of "late", whose snapshots then need --salvage.
	two.sh(each("volume delete $p from-$p; volume delete $p early") + "; incus admin recover --yes")
	for _, volume := range []string{"$q from-$p", "--project other $p early", "$p old-name"} {
		read := "volume file pull " + volume + "/marker -"
		two.says(each(read+"; volume snapshot restore "+volume+" snap0; "+read), "^(after\nbefore\n?){2}$")
	}
	two.sh(each("volume delete $p late") + "; incus admin recover --yes --salvage")
	two.says(each("volume file pull --project other $p late/marker -"), "^after\nafter$")
	two.says(each("volume file pull $p $(volume list $p recovered- -f csv -c n | grep -v /)/marker -"), "^before\nbefore$")
	two.says("incus admin recover list -f csv", "^$")
}
