package storage

import (
	"context"
	"slices"
	"strings"

	"incusd/api"
)

// remount changes the options of the file system at path, if it is mounted. key names the setting in errors.
func remount(ctx context.Context, run runner, path, key, before, next string) error {
	if _, mounted, err := mountedAt(path); err != nil || !mounted || before == next {
		return err
	}
	if _, err := run(ctx, "mount", "-o", "remount,"+next, path); err != nil {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: the file system rejects %q: %v", key, next, err)
	}
	for _, off := range negateRemoved(before, next) {
		// An option that cannot be negated lasts until the next unmount.
		_, _ = run(ctx, "mount", "-o", "remount,"+off, path)
	}
	return nil
}

// negations maps mount options to those that undo them, where the prefix "no" does not.
var negations = map[string]string{
	"ro": "rw", "sync": "async", "noatime": "atime,relatime", "strictatime": "relatime",
	"commit": "commit=30", "metadata_ratio": "metadata_ratio=0",
}

// negateRemoved returns the mount options that undo those in before but not in next. A remount keeps omitted options.
func negateRemoved(before, next string) []string {
	var off []string
	remaining := strings.Split(next, ",")
	for _, option := range strings.Split(before, ",") {
		name, _, _ := strings.Cut(option, "=")
		same := func(o string) bool { n, _, _ := strings.Cut(o, "="); return n == name }
		positive, isNo := strings.CutPrefix(name, "no")
		switch {
		case name == "" || slices.ContainsFunc(remaining, same):
		case strings.HasPrefix(name, "compress"):
			off = append(off, "compress=no")
		case negations[name] != "":
			off = append(off, negations[name])
		case isNo:
			off = append(off, positive)
		default:
			off = append(off, "no"+name)
		}
	}
	return off
}
