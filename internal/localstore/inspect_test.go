package localstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
)

func TestLookNeitherMakesNorDisturbsAStore(t *testing.T) {
	path := filepath.Join(t.TempDir(), "local.db")
	if _, _, err := Look(path); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("without a store: %v", err)
	}
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("it made one: %v", err)
	}
	s, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.SetConfig(map[string]string{"core.https_address": "10.0.0.1"}), s.SetPeers([]Peer{{ID: "x"}})); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Look(path); !errors.Is(err, api.Conflict) {
		t.Errorf("beside a daemon: %v", err)
	}
	if err := s.SetConfig(map[string]string{"user.x": "1"}); err != nil {
		t.Errorf("the daemon goes on: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	config, peers, err := Look(path)
	if err != nil || config["core.https_address"] != "10.0.0.1" || len(peers) != 1 {
		t.Errorf("got %v, %v, %v", config, peers, err)
	}
	if err := os.Truncate(path, 5000); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Look(path); !errors.Is(err, api.StoreDamaged) {
		t.Errorf("half a store: %v", err)
	}
}
