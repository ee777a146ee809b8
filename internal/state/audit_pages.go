package state

import "slices"

// auditPages is an immutable list of pages, the oldest first. Nearly every command replaces the newest page, which is kept
// outside the slice so that the command need not copy the list.
type auditPages struct {
	older  []*auditPage
	newest *auditPage // nil if the list is empty
}

func (l auditPages) len() int {
	if l.newest == nil {
		return 0
	}
	return len(l.older) + 1
}

func (l auditPages) at(i int) *auditPage {
	if i == len(l.older) {
		return l.newest
	}
	return l.older[i]
}

// all returns the pages in a new slice.
func (l auditPages) all() []*auditPage {
	if l.newest == nil {
		return nil
	}
	return slices.Concat(l.older, []*auditPage{l.newest})
}

// replaced returns a list with other pages in place of those from i up to j.
func (l auditPages) replaced(i, j int, with ...*auditPage) auditPages {
	if i == len(l.older) && j == l.len() && len(with) == 1 {
		return auditPages{older: l.older, newest: with[0]}
	}
	pages := slices.Replace(l.all(), i, j, with...)
	if len(pages) == 0 {
		return auditPages{}
	}
	last := len(pages) - 1
	return auditPages{older: pages[:last], newest: pages[last]}
}
