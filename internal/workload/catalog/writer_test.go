package catalog

import (
	"testing"
	"time"

	"incusd/internal/state"
)

// oneMember returns the tables of a cluster with the member m1, and a function that applies a command to them.
func oneMember(t *testing.T) (*state.Store, func(kind string, body any)) {
	tables, index := state.New(), uint64(0)
	apply := func(kind string, body any) {
		t.Helper()
		cmd, err := state.NewCommand(kind, "", time.Now(), nil, body)
		if err != nil {
			t.Fatal(err)
		}
		entry, err := state.EncodeEntry([]state.Command{cmd})
		if err != nil {
			t.Fatal(err)
		}
		index++
		if results, _, err := tables.Apply(index, 1, entry); err != nil || results[0].Err != nil {
			t.Fatalf("%s: %v, %v", kind, err, results)
		}
	}
	apply(state.KindClusterInit, state.ClusterInit{ClusterID: "c1", Member: state.Member{
		ID: "m1", Certificate: "cert", Fingerprint: "fp1", Architecture: "x86_64", CommandVersion: state.CommandVersion,
	}})
	return tables, apply
}

func TestWriterRebuildsOnlyTheRecordsWhoseSourcesHaveChanged(t *testing.T) {
	tables, apply := oneMember(t)
	apply(state.KindInstanceCreate, state.InstanceCreate{Instance: state.Instance{
		ID: "i1", Project: "default", Name: "web", MemberID: "m1", Architecture: "x86_64", Profiles: []string{"default"},
	}})
	apply(state.KindInstanceSettle, state.InstanceSettle{ID: "i1"})

	w := newWriter(New(Config{}), "m1")
	plan := func() *entry {
		w.plan(tables.View())
		return w.entries["i1"]
	}
	first := plan()
	if first == nil || plan() != first {
		t.Error("the record of an instance with the built-in default profile is missing, or was built twice")
	}
	builtIn, _ := tables.View().Profile("default", "default")
	changed := state.Profile{Project: "default", Name: "default", Devices: map[string]map[string]string{"eth0": {"type": "none"}}}
	apply(state.KindProfileUpdate, state.ProfileUpdate{Profile: changed, Expect: builtIn.Hash()})
	if plan() == first {
		t.Error("a new device of the profile has not rebuilt the record")
	}
}
