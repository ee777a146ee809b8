package state

import "slices"

// A snapshot omits an empty map or list. A member that has loaded one therefore has nil where the others may have an empty value, and
// its row has another hash. All members must decide alike, so a command may expect either. Hash cannot normalize the value, because
// members of 0.5.0 compare their own form. A new hash must normalize it, as with WithoutEmpty.

// mapForms returns the forms that a map may have on the members.
func mapForms[M ~map[K]V, K comparable, V any](m M) []M {
	if len(m) > 0 {
		return []M{m}
	}
	return []M{nil, {}}
}

// listForms is mapForms for a list.
func listForms[S ~[]E, E any](s S) []S {
	if len(s) > 0 {
		return []S{s}
	}
	return []S{nil, {}}
}

func (i Instance) hasHash(hash string) bool {
	return slices.ContainsFunc(mapForms(i.Devices), func(form map[string]map[string]string) bool {
		i.Devices = form
		return i.Hash() == hash
	})
}

func (i Image) hasHash(hash string) bool {
	return slices.ContainsFunc(listForms(i.Profiles), func(form []string) bool {
		i.Profiles = form
		return i.Hash() == hash
	})
}

func (r BackupRepository) hasHash(hash string) bool {
	return slices.ContainsFunc(mapForms(r.Config), func(form map[string]string) bool {
		r.Config = form
		return r.Hash() == hash
	})
}
