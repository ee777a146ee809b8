package schema

import (
	"errors"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/shared/spelling"
)

// unknownKeyHint suggests the key of a table that a user may have meant: one that ends or begins with the name, or one with
// a similar spelling.
func unknownKeyHint(table keys.Table, name string) string {
	const maxSuggestions = 2
	var names, suggestions []string
	for _, k := range table {
		if strings.HasSuffix(k.Name, "*") {
			continue
		}
		names = append(names, k.Name)
		rest, isAbbreviated := strings.CutPrefix(k.Name, name)
		if strings.HasSuffix(k.Name, "."+name) || isAbbreviated && !strings.Contains(rest, ".") {
			suggestions = append(suggestions, k.Name)
		}
	}
	if nearest := spelling.Nearest(name, names); len(suggestions) == 0 && nearest != "" {
		suggestions = append(suggestions, nearest)
	}
	if len(suggestions) == 0 || len(suggestions) > maxSuggestions {
		return "docs/reference/configuration.md lists the keys; custom keys must start with user."
	}
	return "did you mean " + strings.Join(suggestions, " or ") + "? Custom keys must start with user."
}

// A sizeError says that a value is not a size. Its text is that of Incus, which does not name the units.
type sizeError struct{ error }

// parseSize is api.ParseSize, and fails with a sizeError.
func parseSize(value string) (int64, error) {
	bytes, err := api.ParseSize(value)
	if err != nil {
		return 0, sizeError{err}
	}
	return bytes, nil
}

// valueHint returns the next step after a key's type has refused a value with err.
func valueHint(err error, otherwise string) string {
	if _, isSize := errors.AsType[sizeError](err); isSize {
		return "a size is a whole number with a unit, such as 512MiB or 1GiB; common units are kB, MB, GB, TB, KiB, MiB, GiB and TiB"
	}
	return otherwise
}
