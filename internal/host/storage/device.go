package storage

import (
	"context"
	"io/fs"
	"os"
	"strings"

	"incusd/api"
)

// isBlockDevice reports whether path is a disk or a partition.
func isBlockDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeDevice != 0 && info.Mode()&fs.ModeCharDevice == 0
}

// signature returns the types of the signatures on a block device, or "" if it has none.
func signature(ctx context.Context, run runner, device string) (string, error) {
	out, err := run(ctx, "wipefs", "--no-act", "--noheadings", "--output", "TYPE", device)
	if err != nil {
		return "", err
	}
	return strings.Join(strings.Fields(out), ", "), nil
}

// checkDevice refuses a source device that is not empty, unless source.wipe is set.
func checkDevice(ctx context.Context, run runner, p Pool) error {
	device := p.Config["source"]
	if isOn(p.Config, "source.wipe") {
		return nil
	}
	found, err := signature(ctx, run, device)
	if err != nil {
		return err
	}
	if found != "" {
		return api.Errorf(api.ConfigInvalid, "Source device '%s' isn't empty: it has %s", device, found).
			WithHint("choose an empty device, or set source.wipe=true to erase this one; " + recoverHint)
	}
	return nil
}

// wipe erases the signatures on the source device if source.wipe is set.
func wipe(ctx context.Context, run runner, p Pool) error {
	if !isOn(p.Config, "source.wipe") {
		return nil
	}
	_, err := run(ctx, "wipefs", "--all", p.Config["source"])
	return err
}
