package exports

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// These functions adjust what Incus or LXD allows and this server does not, where the data does not depend on it. Each
// returns warnings that say what it has changed.

// fixTimes keeps the snapshots of an archive in their order, and keeps those that have expired since from being deleted right
// after the import.
func fixTimes(snaps []state.Snapshot, now time.Time) (warnings []string) {
	var previous time.Time
	for n := range snaps {
		s := &snaps[n]
		if s.CreatedAt.IsZero() || s.CreatedAt.After(now) {
			s.CreatedAt = now
		}
		if !s.CreatedAt.After(previous) {
			s.CreatedAt = previous.Add(time.Nanosecond)
		}
		previous = s.CreatedAt
		if s.ExpiresAt.Unix() > 0 && !s.ExpiresAt.After(now) {
			warnings = append(warnings, fmt.Sprintf("snapshot %+q expired on %s, and is imported without an expiry date", s.Name, s.ExpiresAt.Format(time.DateOnly)))
		}
		if !s.ExpiresAt.After(now) {
			s.ExpiresAt = time.Time{}
		}
	}
	return warnings
}

// fixNames renames the snapshots whose names are invalid here.
func fixNames(snaps []state.Snapshot) (warnings []string) {
	taken := collect.Set(collect.Map(snaps, func(s state.Snapshot) string { return s.Name }))
	for n := range snaps {
		s := &snaps[n]
		if api.ValidateSnapshotName(s.Name) == nil {
			continue
		}
		base := validName(s.Name)
		name := base
		for number := 2; taken[name]; number++ {
			name = fmt.Sprintf("%s-%d", base, number)
		}
		warnings = append(warnings, fmt.Sprintf("snapshot %+.80q is imported as %+q, since its name is not valid here", s.Name, name))
		s.Name, taken[name] = name, true
	}
	return warnings
}

// validName returns a valid name that resembles an invalid one, and leaves room for a number.
func validName(name string) string {
	const numberLength = 5
	name = strings.Map(func(r rune) rune {
		if api.ValidateName("a"+string(r)+"a") != nil {
			return '-'
		}
		return r
	}, name)
	isInvalidAtEnd := func(r rune) bool { return api.ValidateName(string(r)) != nil }
	name = strings.TrimLeftFunc(name, isInvalidAtEnd)
	name = strings.TrimRightFunc(name[:min(len(name), api.MaxName-numberLength)], isInvalidAtEnd)
	return cmp.Or(name, "snap")
}

// withoutInvalid returns a copy of a configuration without the keys that check refuses.
func withoutInvalid(config map[string]string, check func(key, value string) error) (valid map[string]string, warnings []string) {
	valid = map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if err := check(key, config[key]); err != nil {
			warnings = append(warnings, fmt.Sprintf("the key %+.80q is not imported: %s", key, support.Cause(err)))
		} else {
			valid[key] = config[key]
		}
	}
	return valid, warnings
}

// checkInstanceKey checks only the keys for future snapshots. Any other key may be what makes the container work or safe, so
// its owner must decide.
func checkInstanceKey(key, value string) error {
	if !strings.HasPrefix(key, "snapshots.") {
		return nil
	}
	return schema.CheckInstance(nil, map[string]string{key: value})
}

// VolumeOptions returns the options of a volume that a driver accepts. As in Incus, the others are dropped, except those
// that determine its size and its owners.
func VolumeOptions(driver, contentType string, config map[string]string) (valid map[string]string, warnings []string) {
	return withoutInvalid(storage.PortableConfig(driver, contentType, state.WithoutVolatile(config)), func(key, value string) error {
		if key == "size" || key == "security.unmapped" || key == "security.shifted" {
			return nil
		}
		option := map[string]string{key: value}
		_, err := storage.ValidateVolume(driver, contentType, nil, option)
		return cmp.Or(err, schema.CheckSnapshots("", nil, option))
	})
}
