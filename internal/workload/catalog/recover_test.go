package catalog

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A localStore is the member m1 with a fixed view.
type localStore struct {
	controller.Store
	view *state.View
}

func (localStore) ID() string               { return "m1" }
func (s localStore) Local() *raftstore.View { return &raftstore.View{View: s.view} }

// recovered returns the state after the recovery of the pool "local" with the volumes "a" and "b".
func recovered(t *testing.T) (*state.View, []item) {
	t.Helper()
	tables, apply := oneMember(t)
	apply(state.KindEntityRecover, state.EntityRecover{ID: "p1", Kind: state.EntityPool, Name: "local", Type: "dir", MemberID: "m1", Mark: "m1"})
	var items []item
	for _, name := range []string{"a", "b"} {
		volume := &state.EntityRecover{
			ID: name, Kind: state.EntityVolume, Project: "default", Pool: "local", Name: name, Type: api.VolumeFilesystem, MemberID: "m1",
		}
		apply(state.KindEntityRecover, volume)
		items = append(items, item{RecoverVolume: api.RecoverVolume{Name: name, Project: "default", Pool: "local"}, volume: volume})
	}
	return tables.View(), items
}

// adopting returns a service whose member can use each pool or volume after the delay that its name has.
func adopting(view *state.View, delays map[string]time.Duration) *Service {
	begun := time.Now()
	check := func(name string) error {
		if time.Since(begun) < delays[name] {
			return errors.New("it has not been created yet")
		}
		return nil
	}
	return New(Config{
		Env:     controller.Env{Store: localStore{view: view}},
		Storage: unmountable{},
		Pool:    func(name string) (storage.Pool, error) { return storage.Pool{ID: "p1"}, check(name) },
		LocalVolume: func(row *state.Entity) (storage.Pool, storage.Volume, error) {
			return storage.Pool{}, storage.Volume{}, check(row.Name)
		},
	})
}

// unmountable ends a scan at its first access to a pool.
type unmountable struct{ Storage }

func (unmountable) MountPool(context.Context, storage.Pool) error {
	return errors.New("reached the disk")
}

func TestRecoveryWaitsUntilItsVolumesCanBeUsed(t *testing.T) {
	view, items := recovered(t)
	for name, c := range map[string]struct {
		adopted map[string]time.Duration
		failure error
		took    time.Duration
		want    string
	}{
		"each has its own timeout": {adopted: map[string]time.Duration{"a": 50 * time.Second, "b": 100 * time.Second}, took: 100 * time.Second},
		"one is stuck":             {adopted: map[string]time.Duration{"b": time.Hour}, took: stepTimeout, want: `"b" in project "default" was recovered`},
		"one was not recovered":    {adopted: map[string]time.Duration{"b": time.Hour}, failure: errors.New("conflict")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun := time.Now()
				s := adopting(view, c.adopted)
				err := s.awaitVolumes(t.Context(), items, []error{nil, c.failure})
				if took := time.Since(begun); took != c.took {
					t.Errorf("the wait took %v, want %v", took, c.took)
				}
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			})
		})
	}
}

func TestScanWaitsForWhatAnInterruptedRecoveryRecorded(t *testing.T) {
	view, _ := recovered(t)
	for name, c := range map[string]struct {
		adopted map[string]time.Duration
		took    time.Duration
		reached bool
	}{
		"all are usable":        {reached: true},
		"the pool is slow":      {adopted: map[string]time.Duration{"local": time.Second}, took: time.Second, reached: true},
		"the pool is stuck":     {adopted: map[string]time.Duration{"local": time.Hour, "a": time.Hour}, took: stepTimeout},
		"a volume is slow":      {adopted: map[string]time.Duration{"b": time.Second}, took: time.Second, reached: true},
		"the volumes are stuck": {adopted: map[string]time.Duration{"a": time.Hour, "b": time.Hour}, took: stepTimeout, reached: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun := time.Now()
				_, notes, err := adopting(view, c.adopted).scanPools(t.Context(), view, nil)
				if took := time.Since(begun); took != c.took {
					t.Errorf("the scan took %v, want %v", took, c.took)
				}
				if err != nil || len(notes) != 1 || strings.Contains(notes[0], "reached the disk") != c.reached {
					t.Errorf("got %q and %v", notes, err)
				}
			})
		})
	}
}
