package spec

import (
	"fmt"
	"strconv"
	"strings"

	"incusd/api"
)

// parseKey parses a key if it is set. A value stored by an earlier version may not have been validated.
func parseKey(config map[string]string, key string, parse func(string) (int64, error), to *int64) (err error) {
	if value := config[key]; value != "" {
		if *to, err = parse(value); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

func parseInt(value string) (int64, error) { return strconv.ParseInt(value, 10, 64) }

func parsePositive(value string) (int64, error) {
	n, err := parseInt(value)
	if err == nil && n < 1 {
		err = fmt.Errorf("%s is less than 1", value)
	}
	return n, err
}

// parseSizeOrNone parses a size. It returns -1 for 0, because the runtime takes 0 as unlimited.
func parseSizeOrNone(value string) (int64, error) {
	n, err := api.ParseSize(value)
	if err == nil && n == 0 {
		n = -1
	}
	return n, err
}

// withPrefix returns the keys that have a prefix, with the prefix removed.
func withPrefix(config map[string]string, prefix string) map[string]string {
	out := map[string]string{}
	for key, value := range config {
		if name, ok := strings.CutPrefix(key, prefix); ok {
			out[name] = value
		}
	}
	return out
}

func isTrue(value string) bool {
	on, _ := api.ParseBool(value)
	return on
}

// isFalse reports whether a key is set to false; an unset key is not.
func isFalse(value string) bool {
	on, set := api.ParseBool(value)
	return set && !on
}

// parseOptionalInt parses an integer; the empty string is 0.
func parseOptionalInt(text string) (int, error) {
	if text == "" {
		return 0, nil
	}
	return strconv.Atoi(text)
}
