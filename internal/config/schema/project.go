package schema

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

// changed lists the keys that have another value in after than in before, in order. It omits a key that the change
// unsets, but not an empty key that was never set, because its name may be misspelled.
func changed(before, after map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(after)), func(key string) bool {
		value, had := before[key]
		return had && (after[key] == "" || after[key] == value)
	})
}

// CheckProject checks what a change does to the configuration of a project. It fails with api.ConfigInvalid.
func CheckProject(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		if strings.HasPrefix(key, RegistryPrefix) {
			if err := checkRegistryKey(key, after[key]); err != nil {
				return err
			}
		}
		k, ok := projectKeys.Find(key)
		if !ok {
			return api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q", key).
				WithHint("%s", unknownKeyHint(ProjectKeys(), key))
		}
		if _, err := k.Check(after[key], keys.ForInstance); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid project configuration key %q value: %v", key, err).
				WithHint("%s", valueHint(err, "docs/reference/configuration.md lists the keys and their values"))
		}
	}
	return nil
}

// ProjectKeys returns the sorted keys of projects that can take effect.
func ProjectKeys() keys.Table { return workingProjectKeys.Sorted() }
