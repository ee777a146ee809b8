//go:build vm

package vm

import (
	"testing"

	"incusd/test/internal/servers"
)

// TestMappedWritesOnZFS checks that no operation misses a store through a shared mapping, which reaches ZFS only when the kernel
// writes its page back. Periodic writeback is off, and the container is killed because its init would call sync.
func TestMappedWritesOnZFS(t *testing.T) {
	g := newServer(t, "zfs")
	servers.Must(t, ".", []string{"CGO_ENABLED=0"}, "go", "build", "-trimpath", "-o", shared("mapwrite"), "./testdata/mapwrite")
	g.sh(`incus storage create second zfs size=1GiB; incus storage create dir dir
		incus create tiny c; incus file push /share/mapwrite c/mapwrite; incus storage volume create default v
		incus storage volume attach default v c /data
		echo ................ >blank; incus file push blank c/file; incus storage volume file push blank default v/file`)
	interval := g.sh("sysctl -n vm.dirty_writeback_centisecs; sysctl -q vm.dirty_writeback_centisecs=0")
	defer g.sh("sysctl -q vm.dirty_writeback_centisecs=" + interval)

	for _, c := range []struct{ name, operation, result string }{
		{"snapshot", "incus snapshot create c s; incus copy c/s b; incus snapshot delete c s", "b/file"},
		{"copy", "incus copy c b", "b/file"},
		{"export", "incus export -qf c c.tar --compression none; incus import -q c.tar b", "b/file"},
		{"optimized", "incus export -qf c c.tar --compression none --optimized-storage; incus import -q c.tar b", "b/file"},
		{"move", "incus move -q c -s second", "c/file"},
		{"file-move", "incus move -q c -s dir; incus move -q c -s default", "c/file"},
	} {
		g.run(c.name, func(g *guest) {
			defer g.try("incus delete b") // the next case fails if this does
			g.sh("incus start c; incus exec c -- /mapwrite /file " + c.name + "; incus stop -f c")
			g.sh(c.operation)
			g.says("incus file pull "+c.result+" - | head -n 1", "^"+c.name+"$")
		})
	}
	g.run("volume", func(g *guest) {
		const store = "incus exec c -- /mapwrite /data/file "
		g.sh("incus start c; " + store + "snapshot; incus storage volume snapshot create default v s")
		g.sh("incus storage volume copy -q default/v/s default/w")
		g.says("incus storage volume file pull default w/file - | head -n 1", "^snapshot$")
		g.sh(store + "move; incus delete -f c; incus storage volume move -q default/v second/v")
		g.says("incus storage volume file pull second v/file - | head -n 1", "^move$")
	})
}
