//go:build vm

package vm

import "testing"

// TestMoves takes a running container through native transfers between ZFS pools, and file-level ones to and between LVM pools.
func TestMoves(t *testing.T) {
	g := newServer(t, "zfs")
	g.sh(`incus storage create second zfs size=1GiB
		incus storage create thin lvm size=2GiB volume.size=64MiB
		incus storage create thick lvm source=/dev/vdb lvm.use_thinpool=false volume.size=64MiB
		incus launch tiny c -c boot.host_shutdown_timeout=5; incus exec c -- sh -c 'echo first >/marker'; incus snapshot create c
		incus storage volume create default v size=32MiB; echo data | incus storage volume file push - default v/marker
		incus storage volume snapshot create default v`)
	from := "default"
	for _, pool := range []string{"second", "thin", "thick", "default"} {
		g.sh("incus exec c -- sh -c 'echo " + pool + " >/marker'; incus move -q c -s " + pool + " --stateless --refresh")
		g.says("incus exec c -- cat /marker; incus list -c b -f csv", "^"+pool+"\n"+pool+"$")
		g.says("incus storage volume move -q "+from+"/v "+pool+"/v >/dev/null; incus storage volume file pull "+pool+" v/marker -", "^data$")
		from = pool
	}
	g.says("incus snapshot restore c snap0; incus exec c -- cat /marker", "^first$")
	g.sh("incus storage volume snapshot restore default v snap0; incus delete -f c; incus storage volume delete default v")
	g.await("(zfs list -Ht all -o name; lvs --noheadings -o name) | grep -E '(containers|custom|snapshots)[/_][^.]' | grep -v records | xargs", "^$")
	g.sh("for p in second thin thick; do incus storage delete $p; done")
}
