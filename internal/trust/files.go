package trust

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"incusd/api"
	"incusd/internal/base/durable"
)

// File modes of a key pair's two files.
const (
	certMode = 0o644
	keyMode  = 0o600
)

// Load reads a pair from its files, which a user may have supplied. If a crash has interrupted a Save of the same
// files, Load finishes it. Its errors name the files. If a file is missing, they match fs.ErrNotExist.
func Load(certFile, keyFile string) (*KeyPair, error) {
	if err := finishSave(certFile, keyFile); err != nil {
		return nil, err
	}
	return load(certFile, keyFile)
}

func load(certFile, keyFile string) (*KeyPair, error) {
	certPEM, err := readFile(certFile)
	if err != nil {
		return nil, err
	}
	keyPEM, err := readFile(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := NewKeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("%s and %s are not a valid key pair: %s", certFile, keyFile, strings.TrimPrefix(err.Error(), "tls: "))
	}
	return pair, nil
}

// readFile reads a file of at most maxMaterial bytes.
func readFile(name string) ([]byte, error) { return readUpTo(name, maxMaterial) }

func readUpTo(name string, limit int64) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.Size() > limit {
		return nil, fmt.Errorf("%s has %d bytes, the limit is %d", name, info.Size(), limit)
	}
	return os.ReadFile(name)
}

// LoadOrGenerate loads the pair base.crt and base.key from dir. If neither file exists, it saves the pair that
// generate returns. If one file is missing, or the two do not belong together, it fails. It never replaces them by a
// new pair, because others may trust the old certificate already.
func LoadOrGenerate(dir, base string, generate func() (*KeyPair, error)) (*KeyPair, error) {
	certFile, keyFile := filepath.Join(dir, base+".crt"), filepath.Join(dir, base+".key")
	if err := finishSave(certFile, keyFile); err != nil {
		return nil, err
	}
	haveCert, err := exists(certFile)
	if err != nil {
		return nil, err
	}
	haveKey, err := exists(keyFile)
	if err != nil {
		return nil, err
	}
	switch {
	case haveCert && haveKey:
		pair, err := load(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("%w; restore the matching pair, or move both files aside to generate a new one", err)
		}
		return pair, nil
	case haveCert:
		return nil, halfPair(certFile, keyFile)
	case haveKey:
		return nil, halfPair(keyFile, certFile)
	}
	pair, err := generate()
	if err != nil {
		return nil, err
	}
	if err := pair.Save(certFile, keyFile); err != nil {
		return nil, err
	}
	return pair, nil
}

func halfPair(there, missing string) error {
	return fmt.Errorf("%s exists but %s does not: restore the missing file, or move the other aside to generate a new pair", there, missing)
}

// Save writes the pair to two files in one directory, which must exist. After a crash, Load or LoadOrGenerate finds
// the old pair or the new one. Save fails with api.DiskFull if there is no space.
func (k *KeyPair) Save(certFile, keyFile string) error {
	// Two files cannot be replaced in one step. So Save writes both beside their targets, then moves the key, and
	// then the certificate. As soon as the new key is in place, the new pair counts, even if its certificate still
	// has to be moved. See finishSave.
	if err := durable.Stage(pending(keyFile), k.KeyPEM, keyMode); err != nil {
		return diskFull(err)
	}
	if err := durable.Stage(pending(certFile), k.CertPEM, certMode); err != nil {
		return diskFull(err)
	}
	if err := durable.Sync(filepath.Dir(keyFile)); err != nil {
		return diskFull(err)
	}
	if err := move(pending(keyFile), keyFile); err != nil {
		return err
	}
	return move(pending(certFile), certFile)
}

// finishSave makes the last step of an interrupted Save: the key is in place, but the certificate that belongs to it
// is not. Other remains of a Save do no harm, and the next Save overwrites them.
func finishSave(certFile, keyFile string) error {
	haveCert, err := exists(pending(certFile))
	if err != nil || !haveCert {
		return err
	}
	if haveKey, err := exists(pending(keyFile)); err != nil || haveKey {
		return err
	}
	if _, err := load(pending(certFile), keyFile); err != nil {
		return nil // Save has not left this; the caller judges the files themselves
	}
	return move(pending(certFile), certFile)
}

// pending returns the name under which Save writes a file before it moves the file into place.
func pending(name string) string {
	return filepath.Join(filepath.Dir(name), "."+filepath.Base(name)+".saving")
}

func exists(name string) (bool, error) {
	_, err := os.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func move(from, to string) error { return diskFull(durable.Rename(from, to)) }

// diskFull gives an error about missing space the reason api.DiskFull.
func diskFull(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return api.Errorf(api.DiskFull, "%v", err)
	}
	return err
}
