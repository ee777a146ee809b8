package storage

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"incusd/internal/config/keys"
)

// compressionKey is the name of a volume key, and also of the extended attribute in which btrfs keeps that property. A
// file or directory inherits the property from its directory when it is created.
const compressionKey = "btrfs.compression"

// compression allows a level, as btrfs does. Older kernels ignore it.
var compression = keys.Matching("`lzo`, `zlib`, `zstd`, `none`", `^((lzo|zlib|zstd)(:-?\d{1,2})?|no|none)$`,
	"%q is not one of lzo, zlib, zstd, none")

// setCompression gives the top directory of a volume the configured compression, if there is one.
func (d *btrfsDriver) setCompression(p Pool, v Volume) error {
	value := v.config(p)[compressionKey]
	if value == "" || v.Kind == KindSnapshot {
		return nil
	}
	if err := unix.Lsetxattr(v.pathIn(d.root(p)), compressionKey, []byte(value), 0); err != nil {
		return fmt.Errorf("set %s of %s: %w", compressionKey, v.subject(), err)
	}
	return nil
}

func (d *btrfsDriver) ConfigureVolume(_ context.Context, p Pool, v Volume, before map[string]string) error {
	switch value := v.config(p)[compressionKey]; {
	case value == before[compressionKey]:
		return nil
	case value != "":
		return d.setCompression(p, v)
	}
	if err := unix.Lremovexattr(v.pathIn(d.root(p)), compressionKey); err != nil && !errors.Is(err, unix.ENODATA) {
		return fmt.Errorf("unset %s of %s: %w", compressionKey, v.subject(), err)
	}
	return nil
}
