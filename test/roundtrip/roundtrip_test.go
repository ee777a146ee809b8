// Package roundtrip tests that every export can be imported. Each seed gives an instance and custom volumes a random history,
// exports them, and imports them into a new server that has only the objects that they use at that time.
package roundtrip

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"incusd/api"
	"incusd/client"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

// seeds returns the range in ROUNDTRIP_SEEDS, such as 7 or 1-200. The default has one seed for each variant.
func seeds(t *testing.T) (first, last uint64) {
	text := os.Getenv("ROUNDTRIP_SEEDS")
	if text == "" {
		return 1, uint64(len(variants))
	}
	switch n, err := fmt.Sscanf(text, "%d-%d", &first, &last); n {
	case 0:
		t.Fatalf("ROUNDTRIP_SEEDS: %v", err)
	case 1:
		last = first
	}
	return first, last
}

// A variant has the drivers of the two servers' pools.
type variant struct {
	from, to  string
	optimized bool
}

var variants = []variant{{"dir", "dir", false}, {"btrfs", "btrfs", true}, {"dir", "btrfs", false}, {"btrfs", "dir", false}}

//test:long
func TestEveryExportCanBeImported(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "mkfs.btrfs"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	first, last := seeds(t)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { roundTrip(t, seed) })
	}
}

func roundTrip(t *testing.T, seed uint64) {
	v := variants[seed%uint64(len(variants))]
	h := newHistory(t, rand.New(rand.NewPCG(seed, 0)), v)
	h.run(60)
	if !v.optimized { // btrfs send refuses such paths, and so does a snapshot on a dir pool
		addLongPath(t, h.dirOf(pick(h.random, instance, fileVolume)))
	}
	source := h.server
	post := api.BackupsPost{OptimizedStorage: v.optimized, CompressionAlgorithm: pick(h.random, "none", "none", "gzip", "zstd")}
	archives := map[string][]byte{}
	want := map[string]observation{}
	for _, o := range objects {
		var archive bytes.Buffer
		if o == instance {
			must(t, source.client.ExportInstance(t.Context(), o, api.InstanceBackupsPost{BackupsPost: post}, &archive))
		} else {
			must(t, source.client.ExportStorageVolume(t.Context(), mainPool, o, api.StorageVolumeBackupsPost{BackupsPost: post}, &archive))
		}
		archives[o], want[o] = archive.Bytes(), source.observe(o)
		if post.CompressionAlgorithm == "none" {
			archives[o] = shuffled(t, h.random, archives[o])
		}
	}
	createNeeds := source.needs()
	source.empty() // the target needs the names of its bridges

	target := startServer(t, v, v.to)
	createNeeds(target)
	for _, o := range objects {
		if o == instance {
			target.wait(target.client.ImportInstance(t.Context(), bytes.NewReader(archives[o]), client.ImportOptions{}))
		} else {
			target.wait(target.client.ImportStorageVolume(t.Context(), mainPool, "", bytes.NewReader(archives[o])))
		}
		if diff := cmp.Diff(want[o], target.observe(o), cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("%s differs (-source +target):\n%.4000s", o, diff)
		}
	}
	for _, o := range objects {
		for _, name := range slices.Sorted(maps.Keys(h.snapshots[o])) {
			must(t, target.restore(o, name, true))
			if diff := cmp.Diff(h.snapshots[o][name], target.files(o)); diff != "" {
				t.Fatalf("the files of %s/%s differ (-source +target):\n%.4000s", o, name, diff)
			}
		}
	}
}

// An observation is what must survive of an instance or volume, apart from the files of its snapshots.
type observation struct {
	Settings  settings
	Snapshots []settings
	Files     map[string]string
}

// settings has the fields of instances, volumes and their snapshots in the API.
type settings struct {
	Name, Description, Architecture string
	ContentType                     string `json:"content_type"`
	Profiles                        []string
	Config                          map[string]string
	Devices                         map[string]map[string]string
	CreatedAt                       time.Time `json:"created_at"`
	ExpiresAt                       time.Time `json:"expires_at"`
}

func (s *server) observe(object string) observation {
	o := observation{Files: s.files(object)}
	s.get(pathOf(object), &o.Settings)
	s.get(pathOf(object)+"/snapshots?recursion=1", &o.Snapshots)
	for _, each := range append([]settings{o.Settings}, o.Snapshots...) {
		// The new server assigns the ID map.
		maps.DeleteFunc(each.Config, func(key, _ string) bool { return strings.HasPrefix(key, "volatile.") && strings.Contains(key, "idmap") })
	}
	return o
}

// needs returns a function that creates the profiles, networks, pools and other volumes that the instance uses now.
func (s *server) needs() func(target *server) {
	var i api.Instance
	s.get(pathOf(instance), &i)
	profiles := make([]api.Profile, len(i.Profiles))
	devices := slices.Collect(maps.Values(i.Devices))
	for n, name := range i.Profiles {
		s.get(urlOf("profiles", name), &profiles[n])
		devices = slices.AppendSeq(devices, maps.Values(profiles[n].Devices))
	}
	return func(target *server) {
		for _, device := range devices {
			if network := device["network"]; network != "" {
				target.createNetwork(network)
			} else if pool := device["pool"]; pool != "" && pool != mainPool {
				target.createPoolWithVolume(pool)
			}
		}
		for _, p := range profiles {
			if p.Name != api.DefaultProfile {
				target.do("POST", "/1.0/profiles", api.ProfilesPost{Name: p.Name, ProfilePut: p.ProfilePut})
			}
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%.2000v", err)
	}
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }
