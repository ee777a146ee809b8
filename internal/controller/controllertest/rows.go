package controllertest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// Rows has rows by the name of their table in a snapshot, such as "instance". No command validates them.
type Rows map[string][]any

// Cluster returns the rows of a cluster with the pool "local", and its three voters m1 to m3, whose IDs are id-1 to id-3.
func Cluster() (rows Rows, members []*state.Member) {
	pool := &state.Entity{ID: "local", Kind: state.EntityPool, Name: "local", Created: true, Members: map[string]state.EntityMember{}}
	rows = Rows{"cluster": {state.Cluster{ID: "cluster-1", BackupOrigin: "cluster-1", Enabled: true}}, "entity": {pool}}
	for n := 1; n <= 3; n++ {
		m := &state.Member{
			ID: fmt.Sprint("id-", n), Number: n, Name: fmt.Sprint("m", n), Address: fmt.Sprintf("192.0.2.%d:8443", n),
			State: state.MemberActive, Role: state.RoleVoter, CommandVersion: state.CommandVersion,
		}
		pool.Members[m.ID] = state.EntityMember{Status: state.EntityCreated}
		rows.Add("member", m)
		members = append(members, m)
	}
	return rows, members
}

// Add adds a row. If it is a pointer, the row can change until Store or View is called.
func (r Rows) Add(table string, row any) { r[table] = append(r[table], row) }

// Set adds a key of the server configuration.
func (r Rows) Set(key, value string) { r.Add("config", map[string]string{"key": key, "value": value}) }

// AddInstance adds a running instance, whose ID is its name.
func (r Rows) AddInstance(name, owner string) *state.Instance {
	i := &state.Instance{
		ID: name, Project: api.DefaultProject, Name: name, MemberID: owner, Phase: state.InstanceCreated, Running: true,
		Config: map[string]string{}, Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local"}},
	}
	r.Add("instance", i)
	return i
}

// Protect gives an instance a current replica and an armed lease.
func (r Rows) Protect(i *state.Instance, holder string) *state.Replication {
	i.Config[state.ReplicationInterval], i.Config["replication.failover"] = "1m", "auto"
	content := &state.ReplicaContent{Volumes: []state.ReplicaVolume{{Parent: i.ID, Pool: "local"}}}
	replication := &state.Replication{
		Instance: i.ID, Owner: i.MemberID, Holder: holder, Interval: time.Minute, Obstacles: map[string]string{holder: ""},
		Last:       &state.ReplicaRound{Number: 1, CapturedAt: time.Now(), Content: content},
		Protection: state.Protection{Auto: true, Armed: true, Seq: 1, MaxAge: time.Hour},
	}
	r.Add("replication", replication)
	return replication
}

// Store returns a Store with the rows, in which this member is m1.
func (r Rows) Store(t *testing.T) *Store {
	t.Helper()
	var snapshot bytes.Buffer
	fmt.Fprintf(&snapshot, `{"magic":"incusd-state","format":%d,"index":1,"term":1}`+"\n", state.CommandVersion)
	for _, table := range slices.Sorted(maps.Keys(r)) {
		for _, row := range r[table] {
			if err := json.NewEncoder(&snapshot).Encode(map[string]any{"table": table, "record": row}); err != nil {
				t.Fatal(err)
			}
		}
	}
	fmt.Fprintf(&snapshot, `{"sha256":"%x"}`+"\n", sha256.Sum256(snapshot.Bytes()))
	store := &Store{tables: state.New()}
	if err := store.tables.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	return store
}

// View returns the rows as a view.
func (r Rows) View(t *testing.T) *state.View {
	t.Helper()
	return r.Store(t).Local().View
}
