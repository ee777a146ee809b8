//go:build vm

package vm

import (
	"fmt"
	"strconv"
	"testing"
)

// TestNearlyFullPool does on ZFS and thin LVM what the script test full-pool does on btrfs.
func TestNearlyFullPool(t *testing.T) {
	g := newServer(t, "dir")
	// Repeating one random block is fast under emulation, and ZFS cannot compress it.
	g.sh(`head -c 1M /dev/urandom >block; for n in $(seq 320); do cat block; done >noise
		incus storage volume create default large; incus storage volume file push noise default large/noise`)
	for pool, options := range map[string]string{"zfs": "zfs size=400MiB", "thin": "lvm size=300MiB volume.size=500MiB"} {
		g.run(pool, func(g *guest) {
			g.sh(fmt.Sprintf("incus storage create %[1]s %[2]s; incus launch tiny db -s %[1]s </dev/null", pool, options))
			defer g.sh("incus delete --force db")
			const write = "incus exec db -- busybox dd of=/wal bs=1M conv=fsync <block 2>&1"
			g.sh(`(while [ ! -e done ]; do ` + write + ` || echo failed; sleep 2; done; echo ended) >writer.log 2>&1 &`)
			g.fails("incus storage volume copy default/large "+pool+"/large", "must stay free for its containers")
			g.await("touch done; tail -n 1 writer.log", "^ended$")
			g.says("rm done; grep -c failed writer.log || true", "^0$")

			space := func(field string) int {
				n, err := strconv.Atoi(g.await("incus query /1.0/storage-pools/"+pool+"/resources", `(?s)"space".*?"`+field+`": (\d+)`))
				if err != nil {
					g.t.Fatal(err)
				}
				return n
			}
			g.await("sync; zpool sync; incus query /1.0/storage-pools/"+pool+"/resources", `(?s)"space".*?"used": \d{1,8}\b`)
			g.sh(fmt.Sprintf("head -c %d noise | incus exec db -- sh -c 'cat >/tables; busybox sync'", space("total")*93/100-space("used")))
			g.await("incus cluster doctor || true", `nearly full: it has used 9\d% of its space .* instance db \(`)
			g.await("incus warning list", "Storage pool full or slow")
			g.await("incus query /1.0/metrics", `incus_storage_pool_size_bytes\{pool="`+pool+`"\} [23]\.\d+e\+08`)
			g.sh(write)
		})
	}
}
