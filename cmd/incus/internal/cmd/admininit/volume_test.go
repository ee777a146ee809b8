package admininit_test

import (
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

func TestPreseedTargetsTheLocalVolume(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{clitest.LocalPool()})
	s.Handle("GET "+clitest.VolumePath, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("target") == "" {
			clienttest.Error(w, 500, "More than one", api.ErrorMetadata{Reason: api.VolumeAmbiguous})
			return
		}
		clienttest.Sync(w, clitest.BackupsVolume())
	})
	s.Reply("PUT "+clitest.VolumePath, nil)
	s.MustRun(t, "storage_volumes: [{name: backups, pool: local, config: {user.a: b}}]", "admin", "init", "--preseed")
	if lines := s.Lines(); lines[len(lines)-1] != "PUT "+clitest.VolumePath+"?target=node1" {
		t.Errorf("asked %v", lines)
	}
}

func TestDumpDeduplicatesVolumesAcrossMembers(t *testing.T) {
	s := clitest.Clustered(t)
	first, second, other := clitest.BackupsVolume(), clitest.BackupsVolume(), clitest.BackupsVolume()
	first.Location, other.Project = "node1", "shop"
	s.Reply("GET /1.0/cluster/groups", []api.ClusterGroup{})
	s.Reply("GET /1.0/profiles", []api.Profile{})
	s.Reply("GET /1.0/projects", []api.Project{})
	s.Reply("GET /1.0/networks", []api.Network{})
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{clitest.LocalPool()})
	s.Reply("GET /1.0/storage-pools/local/volumes/custom", []api.StorageVolume{first, other, second})
	if got := s.MustRun(t, "", "admin", "init", "--dump"); strings.Count(got, "name: backups") != 2 {
		t.Errorf("a preseed with the same volume twice is refused:\n%s", got)
	}
}
