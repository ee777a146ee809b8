package random

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// maxNodes allows for three voters and a non-voter.
const maxNodes = 4

// A backup is a backup of the cluster state, with the pool source of each member at that time.
type backup struct {
	data    []byte
	sources map[string]string
}

func (w *world) bootstrap(n *node) {
	n.name, n.blank, w.nodes = w.unique("n"), false, []*node{n}
	config := api.ConfigMap{"core.https_address": n.server.Address(), "cluster.offline_threshold": "11"}
	w.must(w.run(n, "PATCH", "/1.0", api.ServerPut{Config: config}))
	w.must(w.run(n, "PUT", "/1.0/cluster", api.ClusterPut{Cluster: api.Cluster{ServerName: n.name, Enabled: true}}))
	post := api.StoragePoolsPost{Name: pool, Driver: "dir", StoragePoolPut: api.StoragePoolPut{Config: api.ConfigMap{"source": n.source}}}
	w.must(n.api.CreateStoragePool(w.ctx, post))
	devices := map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": pool}, "eth0": {"type": "nic", "nictype": "p2p"}}
	w.must(n.api.UpdateProfile(w.ctx, "default", api.ProfilePut{Devices: devices}, ""))
}

func joinRequest(n *node, token string, withSource bool) api.ClusterPut {
	put := api.ClusterPut{Cluster: api.Cluster{Enabled: true}, ServerAddress: n.server.Address(), ClusterToken: token}
	if withSource {
		put.MemberConfig = []api.ClusterMemberConfigKey{{Entity: "storage-pool", Name: pool, Key: "source", Value: n.source}}
	}
	return put
}

// join adds a new server, or one that has left.
func (w *world) join() bool {
	if len(w.nodes) == maxNodes {
		return false
	}
	w.repair()
	var n *node
	if len(w.spares) > 0 {
		n, w.spares = w.spares[0], w.spares[1:]
		w.startServer(n)
	} else {
		n = w.newNode()
	}
	n.name = w.unique("n")
	token, err := w.via(nil).server.Token(w.ctx, n.name)
	w.must(err)
	w.try(w.run(n, "PUT", "/1.0/cluster", joinRequest(n, token, true)), "join %s as %s", n.server.Host, n.name)
	n.blank, w.nodes = false, append(w.nodes, n)
	return true
}

// retire makes a spare of a node that has become an empty standalone server.
func (w *world) retire(n *node) {
	w.nodes = slices.DeleteFunc(w.nodes, func(other *node) bool { return other == n })
	w.spares = append(w.spares, &node{server: n.server, api: n.api, source: n.source})
}

// remove removes a running member, after its containers have been copied and its data deleted.
func (w *world) remove() bool {
	if len(w.nodes) == 1 {
		return false
	}
	w.repair()
	n, _ := pick(w, w.nodes, nil)
	to, _ := pick(w, w.nodes, func(other *node) bool { return other != n })
	if len(w.itemsOn(n)) > 0 {
		if err := to.api.RemoveMember(w.ctx, n.name, false, false); !errors.Is(err, api.InUse) {
			w.t.Fatalf("removal of %s, which has data: %v", n.name, err)
		}
	}
	for _, i := range w.itemsOn(n) {
		if i.volume {
			w.deleteVolume(i)
		} else {
			w.copyTo(i, to)
			w.delete(i)
		}
	}
	w.try(w.via(n).api.RemoveMember(w.ctx, n.name, false, false), "remove %s", n.name)
	w.retire(n)
	if !slices.ContainsFunc(w.nodes, func(n *node) bool { return w.backup.sources[n.name] != "" }) {
		w.backUp() // a restore takes over a member
	}
	return true
}

func (w *world) forceRemove(online bool) bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return !online || n.runs() && n.isMember() })
	by, found := pick(w, w.nodes, func(other *node) bool { return other != n && other.runs() && other.isMember() })
	if !ok || !found || w.ownsReplicated(n) {
		return false
	}
	w.damaged, n.forgotten = true, true
	if !online {
		w.kill(n)
	}
	err := poll.Every(retryPause, 5*time.Second, func() error { return by.api.RemoveMember(w.ctx, n.name, true, false) })
	if w.try(err, "remove %s by force on %s", n.name, by.name) {
		n.outside = true
	}
	return true
}

// reset resets a server that is no longer a member, which discards its data.
func (w *world) reset() bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return n.outside && !n.blank })
	if !ok || !slices.ContainsFunc(w.nodes, func(other *node) bool { return other.isMember() && w.backup.sources[other.name] != "" }) {
		return false
	}
	w.startServer(n)
	end := w.power.allowExit(w.itemsOn(n)...)
	if w.try(n.api.ResetCluster(w.ctx, true), "reset %s", n.name) { // it refuses while it sees a quorum
		w.drop(w.itemsOn(n)...)
		w.retire(n)
	}
	end()
	return true
}

func (w *world) kill(n *node) {
	w.damaged = true
	if n.runs() {
		w.logf("  kill the daemon of %s", n.name)
		n.server.Kill()
	}
}

func (w *world) killDaemon() bool {
	n, ok := pick(w, w.nodes, (*node).runs)
	if ok {
		w.kill(n)
	}
	return ok
}

func (w *world) powerOff(n *node) {
	w.kill(n)
	w.logf("  cut the power of %s", n.name)
	w.power.cutPower(n.server)
	n.server.Hardware.PowerCut()
	w.power.allowStart(w.itemsOn(n)...) // the replica may lack the last stop
}

func (w *world) powerCut() bool {
	n, _ := pick(w, w.nodes, nil)
	w.powerOff(n)
	w.startServer(n)
	return true
}

func (w *world) startDaemon() bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return !n.runs() })
	if ok {
		w.startServer(n)
	}
	return ok
}

func (w *world) partition() bool {
	n, _ := pick(w, w.nodes, nil)
	for _, other := range w.nodes {
		if other != n {
			w.damaged = true
			w.cluster.Net.Isolate(n.server.Host, other.server.Host)
		}
	}
	w.logf("  isolate %s", n.name)
	return len(w.nodes) > 1
}

func (w *world) killAllBut(survivor *node) {
	for _, n := range w.nodes {
		if n != survivor {
			w.kill(n)
		}
	}
}

func (w *world) loseQuorum() bool {
	survivor, ok := pick(w, w.nodes, (*node).runs)
	if ok {
		w.killAllBut(survivor)
	}
	return ok && len(w.nodes) > 1
}

// recoverQuorum recovers on one member while the others are down. They may return later.
func (w *world) recoverQuorum() bool {
	n, ok := pick(w, w.nodes, (*node).isMember)
	if !ok || len(w.nodes) == 1 {
		return false
	}
	w.killAllBut(n)
	w.recoverOn(n)
	return true
}

// recoverOn follows docs/how-to/quorum-loss.md. The command refuses on the only voter, or on a removed server.
func (w *world) recoverOn(n *node) bool {
	n.server.Stop()
	ok := w.try(n.server.Recover(w.ctx, false, nil), "recover from quorum loss on %s", n.name)
	if ok {
		w.continueFrom(n)
	}
	w.startServer(n)
	return ok
}

// continueFrom records that the cluster continues from the replica of n, which may lack changes.
func (w *world) continueFrom(n *node) {
	for _, other := range w.nodes {
		other.outside, other.forgotten = other != n, true
	}
	w.power.allowStart(w.items...)
	w.power.allowExit(slices.DeleteFunc(slices.Clone(w.items), func(i *item) bool { return !i.moved })...) // an older row fences them
}

func (w *world) loseDatabase() bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return !n.blank })
	if ok {
		w.deleteDatabase(n)
	}
	return ok
}

// deleteDatabase restarts a daemon without its database. The containers keep running.
func (w *world) deleteDatabase(n *node) {
	w.kill(n)
	w.logf("  delete the database of %s", n.name)
	w.must(os.RemoveAll(filepath.Join(n.server.Dir(), "database")))
	n.blank = true
	w.power.allowStart(w.itemsOn(n)...) // a stop without quorum is lost with it
	w.startServer(n)
}

func (w *world) changeServer(n *node) {
	w.powerOff(n)
	w.install(n)
	w.logf("  %s has the new server %s", n.name, n.server.Host)
}

// replaceServer destroys a server, and installs a new one. The repair lets it join.
func (w *world) replaceServer() bool {
	n, _ := pick(w, w.nodes, nil)
	w.changeServer(n)
	switch w.rand.IntN(6) {
	case 0:
		w.mount(n, w.newPath("mnt"))
	case 1, 2:
		w.logf("  its disk is not mounted")
		w.unmount(n)
	case 3:
		if w.ownsReplicated(n) {
			break
		}
		w.logf("  its disk is lost")
		w.unmount(n)
		w.drop(w.itemsOn(n)...)
		n.unmounted, n.diskLost = "", true
	}
	return true
}

func (w *world) backUp() bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return n.runs() && n.isMember() })
	if !ok {
		return false
	}
	var data bytes.Buffer
	_, err := n.api.Backup(w.ctx, &data)
	if !w.try(err, "back up on %s", n.name) {
		return true
	}
	members, err := n.api.Members(w.ctx, "")
	w.must(err)
	w.backup = &backup{data: data.Bytes(), sources: map[string]string{}}
	for _, m := range members {
		p, _, err := n.api.WithTarget(m.ServerName).StoragePool(w.ctx, pool)
		w.must(err)
		w.backup.sources[m.ServerName] = p.Config["source"]
	}
	return true
}

// restore follows docs/how-to/cluster-backup.md. The other servers are stopped, and keep their replicas.
func (w *world) restore(sameServer bool) bool {
	n, ok := pick(w, w.nodes, func(n *node) bool { return w.backup.sources[n.name] != "" })
	if !ok {
		return false
	}
	w.killAllBut(n)
	if source := w.backup.sources[n.name]; sameServer && source == n.source && n.unmounted == "" {
		w.deleteDatabase(n)
	} else {
		w.changeServer(n)
		w.mount(n, source)
	}
	w.restoreOn(n)
	return true
}

func (w *world) restoreOn(n *node) {
	_, err := n.api.Restore(w.ctx, bytes.NewReader(w.backup.data), n.name, n.server.Address())
	w.logf("  restore the backup on %s", n.name)
	w.must(err)
	n.blank = false
	w.continueFrom(n)
}
