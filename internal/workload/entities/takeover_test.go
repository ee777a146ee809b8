package entities

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// anotherServer returns a server with an empty state directory.
func anotherServer(t *testing.T) (*Machine, memory) {
	t.Helper()
	records := memory{}
	return newTestMachine(MachineConfig{Records: records, Storage: storage.New(storage.Config{Dir: t.TempDir()})}), records
}

// heir returns what a row wants of a server that has taken the place of another.
func heir(g goal) goal {
	g.Config = maps.Clone(g.Config)
	g.Mark, g.Member = g.Member, "heir"
	return g
}

func TestDiskOfAFormerMemberIsUsedAgainWithItsVolumes(t *testing.T) {
	t.Parallel()
	lost, _, _, _ := onDisk(t)
	disk := t.TempDir()
	pool := aPool
	pool.Config = map[string]string{"source": disk, "source.wipe": "true"}
	made, err := lost.create(t.Context(), pool)
	must(t, err)
	pool = goalAsRecorded(made)
	_, err = lost.create(t.Context(), aVolume)
	must(t, err)
	photo, isThere := mine(t, disk, "custom", "default_data")

	m, records := anotherServer(t)
	stranger := heir(pool)
	stranger.Mark = "somebody else"
	if _, err := m.create(t.Context(), stranger); !errors.Is(err, api.Conflict) {
		t.Errorf("the disk of another member: %v", err)
	}
	must(t, m.check(t.Context(), heir(pool)))
	found, err := m.create(t.Context(), heir(pool))
	must(t, err)
	volume, err := m.create(t.Context(), heir(aVolume))
	must(t, err)
	if !isThere() || found.Mark != "me" || volume.Mark != "me" {
		t.Fatalf("%s is there: %v; %+v, %+v", photo, isThere(), found, volume)
	}
	other := heir(aVolume)
	other.ID, other.Name = "w", "gone" // the state knows it, the disk does not
	_, err = m.create(t.Context(), other)
	must(t, err)
	if _, err := m.create(t.Context(), heir(pool)); err != nil || !isThere() { // once more, before the cluster knows
		t.Errorf("%v; it is there: %v", err, isThere())
	}

	// A join that comes to nothing leaves the disk as it found it. So does a member that leaves, until a reset
	// discards the data.
	must(t, m.Abandon(t.Context(), "heir"))
	if !isThere() || len(records) != 0 {
		t.Fatalf("it is there: %v; notes %v", isThere(), records)
	}
	found, err = m.create(t.Context(), heir(pool))
	must(t, err)
	must(t, m.start(t.Context(), found))
	found, _ = m.record(found.ID)
	must(t, m.disown(t.Context(), found))
	if kept, _ := m.record(found.ID); !isThere() || kept.Retention != localstore.RetentionKeep {
		t.Fatalf("it is there: %v; %+v", isThere(), kept)
	}
	_, err = m.setFate(found, localstore.RetentionDiscard)
	must(t, err)
	must(t, m.disown(t.Context(), found))
	if left, _ := os.ReadDir(disk); len(left) != 0 {
		t.Errorf("left: %v", left)
	}
}

// A server that has lost only its database still has the volumes of pools without a source.
func TestPoolInTheStateDirectoryIsUsedAgainAfterTheDatabaseWasLost(t *testing.T) {
	t.Parallel()
	lost, _, _, _ := onDisk(t)
	pool, err := lost.create(t.Context(), aPool)
	must(t, err)
	_, err = lost.create(t.Context(), aVolume)
	must(t, err)
	photo, isThere := mine(t, pool.Config["source"], "custom", "default_data")

	m := newTestMachine(MachineConfig{Records: memory{}, Storage: lost.cfg.Storage})
	must(t, m.check(t.Context(), heir(aPool)))
	found, err := m.create(t.Context(), heir(aPool))
	must(t, err)
	volume, err := m.create(t.Context(), heir(aVolume))
	must(t, err)
	if !isThere() || volume.Mark != "me" || found.Config["source"] != pool.Config["source"] {
		t.Errorf("%s is there: %v; %+v, %+v", photo, isThere(), found, volume)
	}
}

func TestPoolWhoseDiskIsLostIsMadeAnewWithoutWipingAnother(t *testing.T) {
	t.Parallel()
	m, _ := anotherServer(t)
	pool := aPool
	disk := t.TempDir()
	pool.Config = map[string]string{"source": disk, "volatile.initial_source": disk, "source.wipe": "true"}
	made, err := m.create(t.Context(), heir(pool))
	must(t, err)
	if made.Mark != "" || made.Config["source.wipe"] != "" || made.Config["source"] != disk {
		t.Errorf("%+v", made)
	}
	own := aPool // in a state directory that had another place
	own.ID, own.Name, own.Config = "o", "own", map[string]string{"source": "/var/lib/former/storage-pools/own"}
	if made, err = m.create(t.Context(), heir(own)); err != nil || made.Config["source"] == own.Config["source"] {
		t.Errorf("%+v, %v", made, err)
	}
	disk = t.TempDir()
	pool.ID, pool.Name, pool.Config = "q", "other", map[string]string{"source": disk, "volatile.initial_source": disk, "source.wipe": "true"}
	must(t, os.WriteFile(filepath.Join(disk, "mine"), nil, 0o600))
	if _, err := m.create(t.Context(), heir(pool)); !errors.Is(err, api.ConfigInvalid) {
		t.Errorf("a disk with something else: %v", err)
	}
}

func TestNetworkOfAFormerMemberIsMadeLikeAnyOther(t *testing.T) {
	t.Parallel()
	m, _ := anotherServer(t)
	n := localstore.Resource{ID: "n", Kind: state.EntityNetwork, Name: "br0", Mark: "me"}
	if _, ok, err := m.takeOver(t.Context(), n); ok || err != nil {
		t.Errorf("%v, %v", ok, err)
	}
}

// A reinstalled server is often given the preseed of its first join, which had to wipe the disk.
func TestReplacementKeepsThePredecessorsPoolDespiteSourceWipe(t *testing.T) {
	t.Parallel()
	lost, _, _, _ := onDisk(t)
	pool, disk := aPool, t.TempDir()
	pool.Config = map[string]string{"source": disk, "source.wipe": "true"}
	made, err := lost.create(t.Context(), pool)
	must(t, err)

	m, _ := anotherServer(t)
	entity := api.JoinEntity{Former: []api.FormerPool{{Mark: pool.Member, Config: made.Config}}}
	var values []api.ClusterMemberConfigKey
	for key, value := range pool.Config {
		values = append(values, api.ClusterMemberConfigKey{Entity: pool.Kind, Name: pool.Name, Key: key, Value: value})
	}
	for _, opt := range []JoinOptions{{Replacement: true}, {Replacement: true, DiscardMissing: true}, {}} {
		opt.Values = values
		j, err := newJoining(goal{ID: pool.ID, Kind: pool.Kind, Name: pool.Name, Type: pool.Type, Member: "heir"}, entity, opt)
		must(t, err)
		j, err = m.locate(t.Context(), j)
		must(t, err)
		if kept, wipes := j.goal.Mark == pool.Member, j.goal.Config["source.wipe"] != ""; kept != opt.Replacement || wipes == kept {
			t.Errorf("%+v: %+v", opt, j.goal)
		}
	}
}

func TestReplacementDoesNotWipeADiskThatItCannotRead(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	must(t, os.Mkdir(filepath.Join(disk, ".incus-pool"), 0o700)) // reading the marker fails
	opt := JoinOptions{Replacement: true}
	for key, value := range map[string]string{"source": disk, "source.wipe": "true"} {
		opt.Values = append(opt.Values, api.ClusterMemberConfigKey{Entity: aPool.Kind, Name: aPool.Name, Key: key, Value: value})
	}
	entity := api.JoinEntity{Former: []api.FormerPool{{Mark: aPool.Member}}}
	j, err := newJoining(goal{ID: aPool.ID, Kind: aPool.Kind, Name: aPool.Name, Type: aPool.Type, Member: "heir"}, entity, opt)
	must(t, err)
	m, _ := anotherServer(t)
	if j, err = m.locate(t.Context(), j); err == nil {
		t.Errorf("the join continues with %+v", j.goal)
	}
}
