package listing

import (
	"reflect"
	"slices"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/jsonfield"
)

// A Filter says which objects a list shall have, from the filters of its command line.
type Filter struct {
	// Expression is that of the API.
	Expression string
	// configKeys are the keys that are no fields of such objects, and so are taken for keys of their configuration.
	configKeys []string
}

// ParseFilter reads the filters of a list of T: the start of a name, or key=value. Commas may separate them. Of several
// names, or values of one key, one must match; all keys must match together.
func ParseFilter[T any](args []string) Filter {
	fields, name := jsonfield.Names(reflect.TypeFor[T]()), "name"
	if !slices.Contains(fields, name) {
		name = "server_name" // of members
	}
	var s Filter
	var names, clauses []string
	for _, arg := range SplitFilters(args) {
		key, value, isPair := strings.Cut(arg, "=")
		if !isPair {
			names = append(names, prefixPattern(arg))
			continue
		}
		first, _, _ := strings.Cut(key, ".")
		switch {
		case slices.Contains(fields, first):
		case key == "name":
			key = name
		case key == "state" && slices.Contains(fields, "status"):
			key = "status"
		default:
			s.configKeys = append(s.configKeys, key)
			key = "config." + key
		}
		clauses = append(clauses, key+" eq "+quoteValue(value))
	}
	if len(names) > 0 {
		clauses = append([]string{name + " eq " + quoteValue("("+strings.Join(names, "|")+")")}, clauses...)
	}
	s.Expression = strings.Join(clauses, " and ")
	return s
}

// SplitFilters separates filters at commas. What follows a comma and has no equals sign is another value of the key before it,
// or else another name.
func SplitFilters(args []string) []string {
	var filters []string
	for _, arg := range args {
		inPair := false
		for part := range strings.SplitSeq(arg, ",") {
			if inPair && !strings.Contains(part, "=") {
				filters[len(filters)-1] += "," + part
				continue
			}
			inPair = strings.Contains(part, "=")
			filters = append(filters, part)
		}
	}
	return filters
}

// prefixPattern returns a regular expression for names that begin with a word, or match it if it has ^ or $ itself.
func prefixPattern(word string) string {
	whole := word
	if !strings.ContainsAny(word, "^$") {
		whole = "^" + word + "$"
	}
	return whole + "|^" + word + ".*"
}

// quoteValue returns a value as it stands in an expression.
func quoteValue(value string) string {
	if strings.ContainsAny(value, " \t") || value == "" {
		return `"` + value + `"`
	}
	return value
}

// unknownKeys returns the assumed keys without a dot that none of the objects has in its configuration.
func unknownKeys[T any](s Filter, all []T) []string {
	return slices.DeleteFunc(s.configKeys, func(key string) bool {
		return strings.Contains(key, ".") || slices.ContainsFunc(all, func(object T) bool {
			config, _ := jsonfield.Lookup(reflect.ValueOf(object), "config").Interface().(api.ConfigMap)
			_, isSet := config[key]
			return isSet
		})
	})
}
