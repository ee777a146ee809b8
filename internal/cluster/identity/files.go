package identity

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/internal/trust"
)

// Base names of the key pairs in the state directory. Each pair is NAME.crt and NAME.key.
const (
	serverPair   = "server"
	nextPair     = "server.next" // replaces serverPair once the member's row has its certificate
	clusterPair  = "cluster"
	formerPair   = "server.former"   // serverPair before a rejoin, until that has ended
	rejoinPair   = "server.rejoin"   // serverPair during a rejoin, until one has succeeded
	suppliedPair = "server.supplied" // an administrator's pair that a rejoin has replaced; never read
)

func (k *Keys) files(pair string) (cert, key string) {
	base := filepath.Join(k.cfg.Dir, pair)
	return base + ".crt", base + ".key"
}

// loadNext returns the pending key pair; nil if there is none. Unreadable files count as none, which is safe: either
// the pending certificate is not in the member's row yet, or the row still accepts the current one.
func (k *Keys) loadNext() *trust.KeyPair { return k.loadOptional(nextPair) }

// loadOptional returns a key pair; nil if it is missing or unreadable.
func (k *Keys) loadOptional(name string) *trust.KeyPair {
	pair, err := trust.Load(k.files(name))
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			k.cfg.Log.Warn("cannot read a server key pair", "pair", name, "err", err)
		}
		return nil
	}
	return pair
}

func (k *Keys) saveNext(next *trust.KeyPair) error { return next.Save(k.files(nextPair)) }

func (k *Keys) removeNext() { k.remove(nextPair) }

func (k *Keys) remove(name string) {
	cert, key := k.files(name)
	for _, f := range []string{key, cert} {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			k.cfg.Log.Warn("cannot remove a server key pair", "pair", name, "err", err)
		}
	}
}

// install makes next the server's key pair.
func (k *Keys) install(next *trust.KeyPair) error {
	if err := next.Save(k.files(serverPair)); err != nil {
		return err
	}
	k.server.Store(next)
	if pending := k.loadNext(); pending == nil || pending.Fingerprint() == next.Fingerprint() {
		k.removeNext() // another pair stays: the member's row may name it, and a rejoin may fail
	}
	k.cfg.Log.Info("installed a new server certificate", "fingerprint", next.Fingerprint())
	return nil
}

// ExportCluster writes the cluster's key pair to cluster.crt and cluster.key for other programs, or removes both files
// on a standalone server. The daemon never reads the key pair back, so a failure is only logged.
func (k *Keys) ExportCluster() {
	if err := k.exportCluster(); err != nil {
		k.cfg.Log.Error("cannot update the cluster certificate files", "err", err)
	}
}

func (k *Keys) exportCluster() error {
	k.exporting.Lock()
	defer k.exporting.Unlock()
	cert, key := k.files(clusterPair)
	pair := k.cluster()
	if pair == nil {
		for _, f := range []string{cert, key} {
			if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		return nil
	}
	if saved, err := os.ReadFile(cert); err == nil && string(saved) == string(pair.CertPEM) {
		if _, err := os.Stat(key); err == nil {
			return nil
		}
	}
	return pair.Save(cert, key)
}
