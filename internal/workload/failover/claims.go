package failover

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/internal/durable"
)

// claims is the content of the holder's file.
type claims struct {
	Member string `json:"member"`
	// Claims has lease.Holder.Claim by instance ID.
	Claims map[string]uint64 `json:"claims"`
}

func claimsPath(dir string) string { return filepath.Join(dir, "claims.json") }

func readClaims(dir string) (claims, error) {
	var all claims
	data, err := os.ReadFile(claimsPath(dir))
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return claims{}, fmt.Errorf("read %s: %w", claimsPath(dir), err)
	}
	return all, nil
}

func (c claims) write(dir string) error {
	data, err := json.Marshal(c)
	if err == nil {
		err = makeDir(dir)
	}
	if err == nil {
		err = durable.WriteFile(claimsPath(dir), data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the failover claims: %w", err)
	}
	return nil
}

// makeDir durably creates the directory of the records.
func makeDir(dir string) error {
	switch err := os.Mkdir(dir, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return durable.Sync(filepath.Dir(dir))
}
