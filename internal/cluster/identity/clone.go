package identity

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// machineFile holds the machineHash of the host on which the server's key was generated.
	machineFile = "server.machine"
	// cloneTimeout limits the replacement of a cloned key.
	cloneTimeout = 10 * time.Second
)

// MachineID returns the ID in /etc/machine-id, which a properly provisioned clone of a disk does not share. It returns
// "" if there is no ID, or only a transient one that systemd generated for this boot.
func MachineID() string {
	if _, err := os.Stat("/run/machine-id"); err == nil {
		return ""
	}
	text, err := os.ReadFile("/etc/machine-id")
	id := strings.TrimSpace(string(text))
	if raw, hexErr := hex.DecodeString(id); err != nil || hexErr != nil || len(raw) != 16 {
		return "" // images are shipped with the text "uninitialized"
	}
	return id
}

// machineHash hashes a machine ID, which is confidential. The hash is stored, so its prefix must not change.
func machineHash(id string) string {
	sum := sha256.Sum256([]byte("incusd: the key in this folder was made on " + id))
	return hex.EncodeToString(sum[:])
}

// ReplaceCloned gives a standalone server a new key pair if its key was generated on a host with another machine ID.
// Clones of a disk share a key, so no two of them could be in one cluster. The former key endorses the new one for
// clients. A member keeps its key wherever its disk goes. Without a machineID, ReplaceCloned does nothing.
func (r *Renewer) ReplaceCloned(ctx context.Context, machineID string) error {
	if machineID == "" {
		return nil
	}
	path := filepath.Join(r.keys.cfg.Dir, machineFile)
	saved, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	hash := machineHash(machineID)
	switch {
	case string(saved) == hash:
		return nil
	case len(saved) == len(hash) && r.keys.Server().Generated():
		if replaced, err := r.regenerateIfStandalone(ctx); err != nil || !replaced {
			return err
		}
	}
	return os.WriteFile(path, []byte(hash), 0o600)
}

func (r *Renewer) regenerateIfStandalone(ctx context.Context) (replaced bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()
	if r.env.Store.Local().Cluster().Enabled {
		return false, nil
	}
	view, err := r.env.Store.Read(ctx) // unapplied log entries may make this server a member
	if err != nil || view.Cluster().Enabled {
		return false, err
	}
	unblock, err := r.cfg.BlockJoins()
	if err != nil {
		return false, nil // an interrupted join must be resolved with the key that it started with
	}
	defer unblock()
	r.env.Log.Info("this host is a clone of the one that generated the server key; generating a new key")
	return true, r.Regenerate(ctx)
}
