// Package collect has the operations on slices and maps that the standard packages slices and maps lack.
//
// The functions are deterministic, and commands use them. Map and Filter return nil for an empty result, so code that
// must encode an empty list as [] instead of null builds that list itself.
package collect

import (
	"maps"
	"slices"
)

// Map returns the results of f for all elements, in order.
func Map[T, R any](list []T, f func(T) R) []R {
	results := slices.Grow([]R(nil), len(list))
	for _, element := range list {
		results = append(results, f(element))
	}
	return results
}

// Filter returns the elements for which keep is true, in order.
func Filter[T any](list []T, keep func(T) bool) []T {
	var kept []T
	for _, element := range list {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}

// Find returns the first element that matches.
func Find[T any](list []T, matches func(T) bool) (element T, found bool) {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i], true
	}
	return element, false
}

// Union returns the elements of list, followed by those of more that it lacks.
func Union[T comparable](list []T, more ...T) []T {
	union := slices.Clone(list)
	for _, element := range more {
		if !slices.Contains(union, element) {
			union = append(union, element)
		}
	}
	return union
}

// Set returns a map in which the elements are true. It is never nil.
func Set[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, element := range list {
		set[element] = true
	}
	return set
}

// Put sets a key of a map, and creates the map if it is nil.
func Put[M ~map[K]V, K comparable, V any](m *M, key K, value V) {
	if *m == nil {
		*m = M{}
	}
	(*m)[key] = value
}

// Entry returns the value of a key. If the key is missing, it first adds a zero value as Put does.
func Entry[K comparable, V any](m *map[K]*V, key K) *V {
	if (*m)[key] == nil {
		Put(m, key, new(V))
	}
	return (*m)[key]
}

// Merge returns a new map with the keys of config and more; those of more take precedence. It is never nil.
func Merge(config, more map[string]string) map[string]string {
	merged := make(map[string]string, len(config)+len(more))
	maps.Copy(merged, config)
	maps.Copy(merged, more)
	return merged
}

// Changes returns the keys whose values differ, with their values in to. A missing key counts as empty.
func Changes(from, to map[string]string) map[string]string {
	changes := Merge(from, to)
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if from[key] == to[key] {
			delete(changes, key)
		} else {
			changes[key] = to[key]
		}
	}
	return changes
}

// MapValues returns a map with the results of f for the values of m. It is never nil.
func MapValues[M ~map[string]V, V, R any](m M, f func(V) R) map[string]R {
	results := make(map[string]R, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		results[key] = f(m[key])
	}
	return results
}
