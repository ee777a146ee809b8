package failover

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/internal/base/durable"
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
	if err := durable.ReadJSON(claimsPath(dir), &all); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return claims{}, fmt.Errorf("read %s: %w", claimsPath(dir), err)
	}
	return all, nil
}

func (c claims) write(dir string) error {
	err := makeDir(dir)
	if err == nil {
		err = durable.WriteJSON(claimsPath(dir), c)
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
