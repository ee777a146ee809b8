package schema

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

var variableValue = keys.Checked("text", func(value string) error {
	if strings.Contains(value, "\x00") {
		return errors.New("Environment variables cannot contain NUL characters")
	}
	return nil
})

// CheckOneLineVariables refuses a changed variable with a line break. It applies to system containers, whose init gets its
// variables through LXC's configuration file, and to profiles, which any container may use.
func CheckOneLineVariables(before, after map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(after)) {
		if strings.HasPrefix(key, "environment.") && after[key] != before[key] && strings.ContainsAny(after[key], "\r\n") {
			return api.Errorf(api.ConfigInvalid, "Environment variables cannot contain line breaks, and %q has one", key).
				WithHint("only an application container can have such a value, in its own configuration")
		}
	}
	return nil
}
