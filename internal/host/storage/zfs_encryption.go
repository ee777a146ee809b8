package storage

import (
	"context"
	"fmt"
	"slices"
)

// unsafeEncryption returns the version of the ZFS module if the pool is encrypted and that version lacks the fix of OpenZFS
// issue 12014: a send that is not raw, as all of ours are, races with the creation and destruction of snapshots, and leaves
// permanent errors in them.
func (d *zfsDriver) unsafeEncryption(ctx context.Context, p Pool) (version string, err error) {
	cipher, err := d.property(ctx, d.dataset(p), "encryption")
	if err != nil || !isSet(cipher) || cipher == "off" {
		return "", err
	}
	out, err := d.run(ctx, "zfs", "version")
	if err != nil {
		return "", err
	}
	version = moduleVersion(out)
	if sendsEncryptedSafely(version) {
		return "", nil
	}
	return version, nil
}

// sendsEncryptedSafely reports whether a module version is 2.2.8, 2.3.3, or later in its branch. An unknown format counts as old.
func sendsEncryptedSafely(version string) bool {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return false
	}
	const development = 99 // 2.2.99 names any commit between the branches 2.2 and 2.3
	if major == 2 && minor == 2 {
		return patch >= 8 && patch != development
	}
	return slices.Compare([]int{major, minor, patch}, []int{2, 3, 3}) >= 0
}
