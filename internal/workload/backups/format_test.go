package backups

import (
	"bytes"
	"errors"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/host/restic"
)

// Every later release must read this file.
func TestIndexOfVersion1IsRead(t *testing.T) {
	data, err := os.ReadFile("testdata/index.v1.json")
	if err != nil {
		t.Fatal(err)
	}
	x, err := decodeIndex(bytes.NewReader(data), api.BackupOfInstance)
	if err != nil || !x.Running || x.Addresses["eth0"][0] != "10.0.0.5" || x.Volumes[0].Config["size"] != "1GiB" {
		t.Fatalf("got %+v, %v", x, err)
	}
	for name, want := range map[string]string{
		"etc/hosts": "root/rootfs/etc/hosts", "/srv": "volumes/local/data", "/srvx": "root/rootfs/srvx", "/srv/../../x": "root/rootfs/x",
		"/srv/www/index.html": "volumes/local/data/site/index.html",
	} {
		if got, _ := x.locate(name); got != want {
			t.Errorf("%s is at %s, want %s", name, got, want)
		}
	}
	later := bytes.Replace(data, []byte(`"version": 1`), []byte(`"version": 2`), 1)
	if _, err := decodeIndex(bytes.NewReader(later), api.BackupOfInstance); !errors.Is(err, api.NotImplemented) {
		t.Errorf("a later version: %v", err)
	}
}

func FuzzIndexLocatesFilesOnlyInItsTrees(f *testing.F) {
	data, _ := os.ReadFile("testdata/index.v1.json")
	f.Add(data, true, "/srv/www/../x")
	f.Add([]byte(`{"version":1,"volumes":[{"pool":"p","name":".."}]}`), false, "..")
	f.Fuzz(func(t *testing.T, data []byte, isInstance bool, name string) {
		x, err := decodeIndex(bytes.NewReader(data), map[bool]string{true: api.BackupOfInstance, false: api.BackupOfVolume}[isInstance])
		if err != nil {
			return
		}
		stored, volume := x.locate(name)
		tree := "root/rootfs"
		if volume != nil {
			tree = "volumes/" + volume.Pool + "/" + volume.Name
		}
		if !strings.HasPrefix(stored+"/", tree+"/") {
			t.Fatalf("%q is at %q, outside of %q", name, stored, tree)
		}
	})
}

func FuzzTagsKeepTheirValues(f *testing.F) {
	f.Add("a,b c/d=e")
	f.Fuzz(func(t *testing.T, name string) {
		tags := []string{tag(tagWriter, "o"), tag(tagType, api.BackupOfInstance), tag(tagName, name), tag(tagVolume, "id", name, name)}
		b, ok := parseSnapshot(restic.Snapshot{Tags: tags})
		if !ok || b.Name != name || b.Volumes[0].Name != name || strings.ContainsAny(strings.Join(tags, ""), ", \n") {
			t.Fatalf("%q: got %+v", tags, b)
		}
	})
}

func FuzzEpochOfAnyTagsIsWrittenAsItWasRead(f *testing.F) {
	f.Add("cluster=b,origin=a,epoch=2,after=a/1767312000/1767312001,serial=1767312001")
	f.Add("cluster=a%2F,epoch=-1,after=//,serial=99999999999999999999")
	f.Fuzz(func(t *testing.T, tags string) {
		b, _ := parseSnapshot(restic.Snapshot{Tags: strings.Split(tags, ",")})
		again, _ := parseSnapshot(restic.Snapshot{Tags: b.epoch.tags(b.origin)})
		if !reflect.DeepEqual(again.epoch, b.epoch) || b.epoch.number < 0 || nextSerial([]*Backup{b}, time.Unix(0, 0)) <= b.serial {
			t.Fatalf("read %+v with the serial %d, and then %+v", b.epoch, b.serial, again.epoch)
		}
	})
}

func TestClusterBackupIsChosenOnlyIfThatIsUnambiguous(t *testing.T) {
	of := func(id, origin string) restic.Snapshot {
		tags := []string{tag(tagWriter, origin), tag(tagType, api.BackupOfCluster)}
		return restic.Snapshot{ID: id + strings.Repeat("0", 62), Time: time.Now(), Host: origin, Tags: tags}
	}
	one := []restic.Snapshot{of("a1", "prod"), of("a2", "prod"), {ID: "ff", Tags: []string{"type=cluster"}}}
	two := append([]restic.Snapshot{of("b1", "test")}, one...)
	for _, c := range []struct {
		snapshots    []restic.Snapshot
		prefix, want string
	}{{one, "", "a2"}, {one, "a1", "a1"}, {one, "a", ""}, {one, "ff", ""}, {nil, "", ""}, {two, "", ""}, {two, "b", "b1"}} {
		states := slices.DeleteFunc(parseSnapshots(c.snapshots), func(b *Backup) bool { return !strings.HasPrefix(b.ID, c.prefix) })
		if err := new(Service).markDefaults(t.Context(), states, time.Time{}); err != nil {
			t.Fatal(err)
		}
		b, err := chooseClusterBackup(states, c.prefix)
		if (err != nil) != (c.want == "") || err == nil && !strings.HasPrefix(b.ID, c.want) {
			t.Errorf("%q of %d: got %+v, %v", c.prefix, len(c.snapshots), b, err)
		}
	}
}
