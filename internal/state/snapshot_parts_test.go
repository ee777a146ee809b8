package state

import (
	"fmt"
	"testing"

	"incusd/api"
)

func TestTenantCannotReachTheVolumesOfTheDefaultProjectThroughItsInstance(t *testing.T) {
	w := withInstance(newCluster(t))
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web"}})
	tenant := Certificate{Type: api.CertificateClient, Restricted: true, Projects: []string{"web"}, Fingerprint: "web", Name: "web", PEM: "pem"}
	w.must(KindCertificateAdd, CertificateAdd{Certificate: tenant})
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
	w.must(KindInstanceCreate, withVolume("i2", "c2", "web"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i2"})
	w.must(KindSnapshotCreate, SnapshotCreate{ID: "all", Parent: "i2", Name: "all", Volumes: map[string]string{"v1": "part"}})
	w.must(KindSnapshotSettle, SnapshotSettle{ID: "all"})
	for n, c := range []struct {
		kind    string
		body    any
		allowed bool
	}{
		{KindSnapshotCreate, SnapshotCreate{ID: "own", Parent: "i2", Name: "own"}, true},
		{KindSnapshotCreate, SnapshotCreate{ID: "s", Parent: "i2", Name: "s", Volumes: map[string]string{"v1": "p"}}, false},
		{KindInstanceRestore, InstanceRestore{ID: "i2", Spare: "r2", Volumes: []string{"v1"}}, false},
		{KindSnapshotUpdate, SnapshotUpdate{ID: "all"}, false},
		{KindSnapshotDelete, SnapshotDelete{ID: "all"}, false},
	} {
		cmd, err := NewCommand(c.kind, fmt.Sprint("tenant", n), w.now, &api.EventRequestor{Protocol: "tls", Username: "web"}, c.body)
		if err != nil {
			t.Fatal(err)
		}
		if got := w.entry(cmd)[0].Err; (got == nil) != c.allowed || got != nil && got.Reason != api.AsError(errProjectForbidden("default")).Reason {
			t.Errorf("%s: %v", c.kind, got)
		}
	}
	w.requireSnapshots("v1", "all")
}
