package catalog

import (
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

func TestRecoveryWaitsUntilItsVolumesCanBeUsed(t *testing.T) {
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
				s := New(Config{
					Env: controller.Env{Store: localStore{view: tables.View()}},
					LocalVolume: func(row *state.Entity) (_ storage.Pool, _ storage.Volume, err error) {
						if time.Since(begun) < c.adopted[row.ID] {
							err = errors.New("it has not been created yet")
						}
						return
					},
				})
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
