package storage_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

const noCluster = "Error: To use --target, the destination remote must be a cluster\n" +
	"Hint: form a cluster first: incus admin init, or incus cluster enable NAME\n"

func withPool(t *testing.T) *clitest.Shell {
	return clitest.WithResource(t, "/1.0/storage-pools/local", clitest.LocalPool())
}

func TestStoragePoolIsCreatedChangedAndDeleted(t *testing.T) {
	const one, all = "/1.0/storage-pools/local", "/1.0/storage-pools"
	clitest.RunSteps(t, withPool, []clitest.Step{
		{Args: "storage create local btrfs size=20GiB", Stdout: "Storage pool local created\n",
			Request: "POST " + all, Body: `{"config":{"size":"20GiB"},"description":"","name":"local","driver":"btrfs"}`},
		{Args: "storage create local dir source=/srv/a --target node2", Stdout: "Storage pool local pending on member node2\n",
			Request: "POST " + all + "?target=node2", Body: `{"config":{"source":"/srv/a"},"description":"","name":"local","driver":"dir"}`},
		{Args: "storage create local:local dir user.x=- user.y=a=b --description the_fast_one", Stdin: "description: slow\nconfig: {size: 5, user.y: c}\n",
			Stdout:  "Storage pool local created\n",
			Request: "POST " + all, Body: `{"config":{"size":"5","user.x":"-","user.y":"a=b"},"description":"the fast one","name":"local","driver":"dir"}`},
		{Args: "storage create local dir -q", Request: "POST " + all, Body: `{"config":{},"description":"","name":"local","driver":"dir"}`},
		{Args: "storage set local user.y=2 user.x=", Request: "PUT " + one, Body: `{"config":{"size":"20GiB","user.y":"2"},"description":"fast"}`},
		{Args: "storage set local --target node2 size=30GiB",
			Request: "PUT " + one + "?target=node2", Body: `{"config":{"size":"30GiB","user.x":"1"},"description":"fast"}`},
		{Args: "storage set -p local description=new", Request: "PUT " + one, Body: `{"config":{"size":"20GiB","user.x":"1"},"description":"new"}`},
		{Args: "storage unset local user.x size", Request: "PUT " + one, Body: `{"config":{},"description":"fast"}`},
		{Args: "storage get local size", Stdout: "20GiB\n", Request: "GET " + one},
		{Args: "storage get local none", Request: "GET " + one},
		{Args: "storage get -p local description", Stdout: "fast\n", Request: "GET " + one},
		{Args: "storage get local size --target node2", Stdout: "20GiB\n", Request: "GET " + one + "?target=node2"},
		{Args: "storage edit local", Stdin: "config: {size: 5GiB}\n", Request: "PUT " + one, Body: `{"config":{"size":"5GiB"},"description":""}`},
		{Args: "storage rm local", Stdout: "Storage pool local deleted\n", Request: "DELETE " + one},
		{Args: "storage remove local", Stdout: "Storage pool local deleted\n", Request: "DELETE " + one},
		{Args: "storage add local dir", Stdout: "Storage pool local created\n", Request: "POST " + all, Body: `{"config":{},"description":"","name":"local","driver":"dir"}`},
		{Args: "storage unset local nokey", Request: "PUT " + one, Body: `{"config":{"nokey":"","size":"20GiB","user.x":"1"},"description":"fast"}`},
	})
}

func TestDeleteContinuesAfterAnError(t *testing.T) {
	for command, path := range map[string]string{
		"storage delete": "/1.0/storage-pools/", "network delete": "/1.0/networks/", "profile delete": "/1.0/profiles/", "project delete": "/1.0/projects/",
		"cluster group delete": "/1.0/cluster/groups/", "storage volume delete local": "/1.0/storage-pools/local/volumes/custom/",
	} {
		s := clitest.Clustered(t)
		s.Reply("DELETE "+path+"a", struct{}{})
		s.Refuse("DELETE "+path+"b", 400, "in use", nil)
		s.Reply("DELETE "+path+"c", struct{}{})
		s.MustFail(t, "Error: b: in use\n", "", strings.Fields(command+" a b c")...)
		if got := s.Stdout.String(); !strings.Contains(got, " a deleted\n") || !strings.HasSuffix(got, " c deleted\n") {
			t.Errorf("%s: said %s", command, got)
		}
	}
}

func TestVolumeUsageIsShown(t *testing.T) {
	s := withVolume(t)
	s.Reply("GET "+clitest.VolumePath+"/state", api.StorageVolumeState{Usage: &api.StorageVolumeStateUsage{Used: 3 << 20, Total: 10 << 30}})
	if got := s.MustRun(t, "", "storage", "volume", "list", "local", "-c", "nU", "-f", "csv"); got != "backups,3.00MiB\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "storage", "volume", "info", "local", "backups"); !strings.Contains(got, "\nUsage: 3.00MiB\nTotal: 10.00GiB\n") {
		t.Errorf("got %s", got)
	}
}

func TestVolumeMoveRenames(t *testing.T) {
	clitest.RunSteps(t, withVolume, []clitest.Step{
		{Args: "storage volume move local/backups local/old", Stdout: "Renamed storage volume from \"backups\" to \"old\"\n", Request: "POST " + clitest.VolumePath, Body: `{"name":"old"}`},
		{Args: "storage volume mv local:local/backups local/old --target node2", Stdout: "Renamed storage volume from \"backups\" to \"old\"\n",
			Request: "POST " + clitest.VolumePath + "?target=node2", Body: `{"name":"old"}`},
		{Args: "storage volume mv local backups old", Stdout: "Renamed storage volume from \"backups\" to \"old\"\n", Request: "POST " + clitest.VolumePath, Body: `{"name":"old"}`},
	})
	s := withVolume(t)
	s.MustFail(t, "Error: Invalid volume \"backups\"\nHint: name the pool, too: POOL/VOLUME\n", "", "storage", "volume", "move", "backups", "local/old")
	s.WantRequests(t)
}

func TestLocationIsAColumnInClustersOnly(t *testing.T) {
	alone := clitest.BackupsVolume()
	alone.Location = "none"
	s := clitest.Standalone(t, nil)
	s.Reply("GET /1.0/storage-pools/local/volumes", []api.StorageVolume{alone})
	if got := s.MustRun(t, "", "storage", "volume", "list", "local", "-f", "csv"); got != "custom,backups,nightly,filesystem,1\n" {
		t.Errorf("got %s", got)
	}
	if got := s.MustRun(t, "", "storage", "volume", "list", "local", "-f", "csv", "-c", "nL"); got != "backups,none\n" {
		t.Errorf("got %s", got)
	}
}

func TestSetSendsTheETagAndRetriesOnConflict(t *testing.T) {
	s := withPool(t)
	s.Handle("GET /1.0/storage-pools/local", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", `"abc"`)
		clienttest.Sync(w, clitest.LocalPool())
	})
	tries := 0
	s.Handle("PUT /1.0/storage-pools/local", func(w http.ResponseWriter, r *http.Request) {
		if tries++; tries == 1 {
			clienttest.Error(w, 412, "ETag doesn't match", nil)
			return
		}
		clienttest.Sync(w, struct{}{})
	})
	s.MustRun(t, "", "storage", "set", "local", "user.x=2")
	s.WantRequests(t, "GET /1.0/storage-pools/local", "PUT /1.0/storage-pools/local", "GET /1.0/storage-pools/local", "PUT /1.0/storage-pools/local")
	for _, r := range s.Requests() {
		if strings.HasPrefix(r.Line, "PUT ") && r.IfMatch != `"abc"` {
			t.Errorf("%s with If-Match %q", r.Line, r.IfMatch)
		}
	}
}

func TestStorageEditAcceptsTheOutputOfShow(t *testing.T) {
	s := withPool(t)
	shown := s.MustRun(t, "", "storage", "show", "local")
	want := `config:
  size: 20GiB
  user.x: "1"
description: fast
name: local
driver: btrfs
used_by:
  - /1.0/profiles/default
  - /1.0/profiles/web?project=shop
  - /1.0/storage-pools/local/volumes/custom/backups
status: Created
locations:
  - node1
  - node2
`
	if diff := cmp.Diff(want, shown); diff != "" {
		t.Error(diff)
	}
	s.MustRun(t, strings.Replace(shown, "20GiB", "25GiB", 1), "storage", "edit", "local")
	if got := s.Body(t, "PUT /1.0/storage-pools/local"); got != `{"config":{"size":"25GiB","user.x":"1"},"description":"fast"}` {
		t.Errorf("sent %s", got)
	}
	// "create" accepts the same text, to make a copy of the pool.
	s.MustRun(t, shown, "storage", "create", "other", "btrfs")
	if got := s.Body(t, "POST /1.0/storage-pools"); got != `{"config":{"size":"20GiB","user.x":"1"},"description":"fast","name":"other","driver":"btrfs"}` {
		t.Errorf("sent %s", got)
	}
	s.MustFail(t, "Error: line 1: unknown key \"confg\" (did you mean \"config\"?)\n", "confg: {}\n", "storage", "create", "other", "btrfs")
}

func TestEditorShowsASample(t *testing.T) {
	s := withPool(t)
	s.System.StdinIsTerminal = true
	s.System.RunEditor = fakeEditor(t, "### Editable fields of the storage pool in YAML.\n### Lines that begin with # are ignored.\n###\n### Example:\n"+
		"###   description: The fast disks\n###   config:\n###     size: 30GiB\n\nconfig:\n  size: 20GiB\n  user.x: \"1\"\ndescription: fast\n", "description: slow\n")
	s.MustRun(t, "", "storage", "edit", "local")
	if got := s.Body(t, "PUT /1.0/storage-pools/local"); got != `{"config":{},"description":"slow"}` {
		t.Errorf("sent %s", got)
	}
}

func TestResourceTargetRequiresACluster(t *testing.T) {
	s := clitest.Standalone(t, nil)
	for _, args := range []string{
		"storage create p dir --target a", "storage show p --target a", "storage set p size=1 --target a", "storage info p --target a",
		"storage volume create p v --target a", "storage volume delete p v --target a", "storage volume list p --target a", "network create n --target a", "network list --target a", "network info n --target a",
		"network unset n parent --target a", "info --resources --target a",
	} {
		s.MustFail(t, noCluster, "", strings.Fields(args)...)
	}
	s.WantNoWrites(t)
}

func TestStorageList(t *testing.T) {
	s := clitest.Clustered(t)
	errored := clitest.LocalPool()
	errored.Name, errored.Driver, errored.Status, errored.UsedBy, errored.Description = "archive", "dir", api.EntityErrored, nil, ""
	errored.Config = api.ConfigMap{"source": "/srv/a"}
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{clitest.LocalPool(), errored})
	want := `+---------+--------+-------------+---------+---------+
|  NAME   | DRIVER | DESCRIPTION | USED BY |  STATE  |
+---------+--------+-------------+---------+---------+
| archive | dir    |             | 0       | ERRORED |
+---------+--------+-------------+---------+---------+
| local   | btrfs  | fast        | 3       | CREATED |
+---------+--------+-------------+---------+---------+
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "storage", "list")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "GET /1.0/storage-pools?recursion=1")
	if diff := cmp.Diff("archive,dir,,/srv/a,0,ERRORED\nlocal,btrfs,fast,,3,CREATED\n", s.MustRun(t, "", "storage", "ls", "-c", "nDdSus", "-f", "csv")); diff != "" {
		t.Error(diff)
	}
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{})
	if got := s.MustRun(t, "", "storage", "list", "-f", "json"); got != "[]\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: Unknown column shorthand char 'x' in 'nx'\n", "", "storage", "list", "-c", "nx")
}

func space() api.ResourcesStoragePool {
	return api.ResourcesStoragePool{
		Space:  api.ResourcesStoragePoolSpace{Used: 1536 << 20, Total: 20 << 30},
		Inodes: api.ResourcesStoragePoolInodes{Used: 12, Total: 4096},
	}
}

func TestStorageInfo(t *testing.T) {
	s := withPool(t)
	s.Reply("GET /1.0/storage-pools/local/resources", space())
	used := clitest.LocalPool()
	used.UsedBy = append(used.UsedBy[:2], clitest.VolumePath+"?target=node1", clitest.VolumePath+"?target=node2")
	s.Reply("GET /1.0/storage-pools/local", used)
	want := `info:
  description: fast
  driver: btrfs
  inodes used: "12"
  name: local
  space used: 1.50GiB
  status: Created
  total inodes: "4096"
  total space: 20.00GiB
used by:
  profiles:
    - default
    - web (project "shop")
  volumes:
    - backups (location "node1")
    - backups (location "node2")
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "storage", "info", "local", "--target", "node2")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "GET /1.0", "GET /1.0/storage-pools/local?target=node2", "GET /1.0/storage-pools/local/resources?target=node2")
	s.Reply("GET /1.0/storage-pools/local", api.StoragePool{Name: "local", Driver: "btrfs", Status: api.EntityCreated})
	s.Reply("GET /1.0/storage-pools/local/resources", api.ResourcesStoragePool{Space: space().Space})
	want = "info:\n  description: \"\"\n  driver: btrfs\n  name: local\n  space used: \"1610612736\"\n  status: Created\n  total space: \"21474836480\"\nused by: {}\n"
	if diff := cmp.Diff(want, s.MustRun(t, "", "storage", "info", "local", "--bytes")); diff != "" {
		t.Error(diff)
	}
	s.Reply("GET /1.0/storage-pools/local/resources", space())
	if diff := cmp.Diff("space:\n  used: 1610612736\n  total: 21474836480\ninodes:\n  used: 12\n  total: 4096\n", s.MustRun(t, "", "storage", "show", "local", "--resources")); diff != "" {
		t.Error(diff)
	}
}

func TestStorageInfoShowsTheFailureWithoutUsage(t *testing.T) {
	failed := clitest.LocalPool()
	failed.Status, failed.Message, failed.UsedBy = api.EntityErrored, "node2: Source path '/srv/b' doesn't exist", nil
	s := clitest.WithResource(t, "/1.0/storage-pools/local", failed)
	s.Refuse("GET /1.0/storage-pools/local/resources", 500, "not mounted", nil)
	s.MustFail(t, "Error: not mounted\n", "", "storage", "info", "local")
	want := "info:\n  description: fast\n  driver: btrfs\n  message: 'node2: Source path ''/srv/b'' doesn''t exist'\n  name: local\n  status: Errored\nused by: {}\n"
	if diff := cmp.Diff(want, s.Stdout.String()); diff != "" {
		t.Error(diff)
	}
	if got := s.MustRun(t, "", "storage", "show", "local"); !strings.HasSuffix(got, "\nmessage: 'node2: Source path ''/srv/b'' doesn''t exist'\n") {
		t.Errorf("got %q", got)
	}
	s = withPool(t)
	s.Refuse("GET /1.0/storage-pools/local/resources", 503, "Cluster member \"node2\" is offline", nil)
	s.MustFail(t, "Error: Cluster member \"node2\" is offline\n", "", "storage", "info", "local")
	if s.Stdout.Len() > 0 {
		t.Errorf("printed %s", &s.Stdout)
	}
}

func TestFailedCreateNamesTheMembersAndAHint(t *testing.T) {
	const why = `The storage pool "local" could not be created on 2 of 3 members: node2: Source path '/srv/b' doesn't exist; node3: no space left`
	for args, route := range map[string]string{"storage create local dir": "POST /1.0/storage-pools", "network create local": "POST /1.0/networks"} {
		s := clitest.Clustered(t)
		s.Refuse(route, 500, why, api.ErrorMetadata{Reason: api.EntityFailed, Hint: api.EntityFailed.Hint()})
		s.MustFail(t, "Error: "+why+"\nHint: "+api.EntityFailed.Hint()+"\n", "", strings.Fields(args)...)
		if s.Stdout.Len() > 0 {
			t.Errorf("%s: said %s", args, &s.Stdout)
		}
	}
}

const anyType = "/1.0/storage-pools/local/volumes"

func withVolume(t *testing.T) *clitest.Shell {
	s := clitest.WithResource(t, clitest.VolumePath, clitest.BackupsVolume())
	s.Reply("GET "+anyType, []any{clitest.BackupsVolume()})
	s.Reply("GET "+clitest.VolumePath+"/snapshots", []api.StorageVolumeSnapshot{})
	s.Reply("GET "+clitest.VolumePath+"/backups", []api.StorageVolumeBackup{})
	return s
}

func TestStorageVolumeIsCreatedChangedAndDeleted(t *testing.T) {
	const all = anyType + "/custom"
	clitest.RunSteps(t, withVolume, []clitest.Step{
		{Args: "storage volume create local backups size=10GiB", Stdout: "Storage volume backups created\n",
			Request: "POST " + all, Body: `{"config":{"size":"10GiB"},"description":"","name":"backups","type":"custom","content_type":"filesystem","source":null}`},
		{Args: "storage volume create local:local custom/backups --type block --target node2 --description old", Stdout: "Storage volume backups created\n",
			Request: "POST " + all + "?target=node2", Body: `{"config":{},"description":"old","name":"backups","type":"custom","content_type":"block","source":null}`},
		{Args: "storage volume create local backups --project shop", Stdout: "Storage volume backups created\n",
			Request: "POST " + all + "?project=shop", Body: `{"config":{},"description":"","name":"backups","type":"custom","content_type":"filesystem","source":null}`},
		{Args: "storage volume set local backups size=20GiB", Request: "PUT " + clitest.VolumePath, Body: `{"config":{"size":"20GiB"},"description":"nightly"}`},
		{Args: "storage volume unset local:local custom/backups size", Request: "PUT " + clitest.VolumePath, Body: `{"config":{},"description":"nightly"}`},
		{Args: "storage volume get local backups size", Stdout: "10GiB\n", Request: "GET " + clitest.VolumePath},
		{Args: "storage volume get -p local backups description", Stdout: "nightly\n", Request: "GET " + clitest.VolumePath},
		{Args: "storage volume edit local backups", Stdin: "description: weekly\n", Request: "PUT " + clitest.VolumePath, Body: `{"config":{},"description":"weekly"}`},
		{Args: "storage volume rename local backups custom/old", Stdout: "Renamed storage volume from \"backups\" to \"old\"\n",
			Request: "POST " + clitest.VolumePath, Body: `{"name":"old"}`},
		{Args: "storage volume delete local backups", Stdout: "Storage volume backups deleted\n", Request: "DELETE " + clitest.VolumePath},
		{Args: "storage volume info local backups", Stdout: "Name: backups\nDescription: nightly\nType: custom\nContent type: filesystem\nPool: local\n" +
			"Project: default\nLocation: node2\nSize: 10GiB\nCreated: 2026/11/22 08:57 UTC\nUsed by:\n  - /1.0/profiles/default\n", Request: "GET " + clitest.VolumePath + "/backups?recursion=1"},
		{Args: "storage volume list local -f csv", Stdout: "custom,backups,nightly,filesystem,1,node2\n", Request: "GET " + anyType + "?recursion=1"},
		{Args: "storage volume list local -f csv --target node2", Stdout: "custom,backups,nightly,filesystem,1,node2\n", Request: "GET " + anyType + "?recursion=1&target=node2"},
		{Args: "storage volume list local -f csv --all-projects", Stdout: "default,custom,backups,nightly,filesystem,1,node2\n",
			Request: "GET " + anyType + "?all-projects=true&recursion=1"},
		{Args: "storage volume list local -f csv --all-projects -c n --project shop", Stdout: "backups\n", Request: "GET " + anyType + "?all-projects=true&recursion=1"},
	})
	for command, request := range map[string]string{
		"show local backups": "GET", "get local backups size": "GET", "set local backups size=1GiB": "PUT",
		"unset local backups size": "PUT", "edit local backups": "PUT", "rename local backups old": "POST", "delete local backups": "DELETE",
	} {
		s := withVolume(t)
		s.MustRun(t, "{}", strings.Fields("storage volume "+command+" --target node2")...)
		if lines := s.Lines(); lines[len(lines)-1] != request+" "+clitest.VolumePath+"?target=node2" {
			t.Errorf("%s: %v", command, lines)
		}
	}
	s := withVolume(t)
	if got := s.MustRun(t, "", "storage", "volume", "show", "local", "backups"); !strings.HasPrefix(got, "config:\n  size: 10GiB\ndescription: nightly\nname: backups\npool: local\ntype: custom\n") {
		t.Errorf("got %s", got)
	}
	s.MustFail(t, "Error: Invalid number of arguments\nHint: usage: incus storage volume show [<remote>:]<pool> <volume> [flags]\n", "", "storage", "volume", "show", "local")
}

func TestInvalidArgumentsAreRejectedBeforeAnyRequest(t *testing.T) {
	s := clitest.NewShell(t)
	for args, want := range map[string]string{
		"storage create local":            "Invalid number of arguments\nHint: usage: incus storage create [<remote>:]<pool> <driver> [<key>=<value>...] [flags]",
		"storage create local dir size":   "Invalid key=value configuration: size",
		"storage create local dir =1":     "Invalid key=value configuration: =1",
		"storage set local size=1 x":      "Invalid key=value configuration: x",
		"storage show local:":             "Missing storage pool name\nHint: usage: incus storage show [<remote>:]<pool> [flags]",
		"network delete web:br0":          "The remote \"web\" doesn't exist\nHint: known remotes: docker, images, local; to add it: incus remote add web ADDRESS",
		"profile device add p d nic a":    "Invalid key=value configuration: a",
		"project create p --config a":     "Invalid key=value configuration: a",
		"storage volume list local -f x":  "Invalid format \"x\": use one of csv, json, table, yaml, compact, markdown",
		"profile device get default eth0": "Invalid number of arguments\nHint: usage: incus profile device get [<remote>:]<profile> <device> <key> [flags]",
	} {
		s.MustFail(t, "Error: "+want+"\n", "", strings.Fields(args)...)
	}
	s.WantRequests(t)
}

func TestPropertiesCanBeReadAndSomeChanged(t *testing.T) {
	s := withPool(t)
	if got := s.MustRun(t, "", "storage", "get", "-p", "local", "driver"); got != "btrfs\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: The property \"size\" does not exist on the storage pool \"local\"\n"+
		"Hint: valid values: description, driver, locations, message, name, status, used_by\n", "", "storage", "get", "-p", "local", "size")
	s.MustFail(t, "Error: The property \"driver\" does not exist on the storage pool \"local\"\nHint: valid values: description\n",
		"", "storage", "set", "-p", "local", "driver=zfs")
	s.WantNoWrites(t)
}

func TestCompletionOffersEntitiesAndTheirKeys(t *testing.T) {
	s := withPool(t)
	s.Reply("GET /1.0/storage-pools", []string{"/1.0/storage-pools/local"})
	s.Reply("GET /1.0/storage-pools/local/volumes/custom", []string{clitest.VolumePath + "?target=node1", clitest.VolumePath + "?target=node2"})
	s.Reply("GET "+clitest.VolumePath, clitest.BackupsVolume())
	s.Reply("GET /1.0/networks", []string{"/1.0/networks/incusbr0", "/1.0/networks/eth0"})
	s.Reply("GET /1.0/profiles", []string{"/1.0/profiles/default?project=shop", "/1.0/profiles/web?project=shop"})
	s.Reply("GET /1.0/profiles/web", clitest.WebProfile())
	s.Reply("GET /1.0/projects", []string{"/1.0/projects/default", "/1.0/projects/shop"})
	for args, want := range map[string]string{
		"storage show ":                            "local\n",
		"storage show local ":                      "",
		"storage get local ":                       "size\nuser.x\n",
		"storage get -p local d":                   "description\ndriver\n",
		"storage set -p local ":                    "",
		"storage unset -p local ":                  "description\n",
		"storage unset local:local u":              "user.x\n",
		"storage set local ":                       "",
		"storage show --target node3":              "node3\n",
		"storage volume show ":                     "local\n",
		"storage volume show local ":               "backups\n",
		"storage volume get local:local b":         "backups\n",
		"storage volume get local custom/backups ": "size\n",
		"storage volume delete local b --target n": "node1\nnode2\nnode3\n",
		"storage volume create local v --type b":   "filesystem\nblock\n",
		"network show e":                           "eth0\n",
		"network create --type m":                  "bridge\nmacvlan\nphysical\nsriov\n",
		"network attach-profile eth0 ":             "default\nweb\n",
		"profile device get web ":                  "eth0\nroot\n",
		"profile device get web root ":             "path\npool\ntype\n",
		"profile device add web eth1 n":            "nic\nnone\n",
		"profile copy web x --target-project ":     "default\nshop\n",
		"project delete sh":                        "shop\n",
		"project delete shop d":                    "default\n",
		"project show web:":                        "",
	} {
		words := strings.Split(args, " ")
		s.Run("", append([]string{"__complete"}, words...)...)
		if got, _, _ := strings.Cut(s.Stdout.String(), ":4\n"); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}

// fakeEditor returns an editor that expects the text want and saves answer.
func fakeEditor(t *testing.T, want, answer string) func(context.Context, []byte) ([]byte, error) {
	return func(_ context.Context, text []byte) ([]byte, error) {
		if diff := cmp.Diff(want, string(text)); diff != "" {
			t.Errorf("-want +got in the editor:\n%s", diff)
		}
		return []byte(answer), nil
	}
}
