package state

import "errors"

// logs holds the two tables that nearly every command appends to. They are slices outside go-memdb, whose radix trees
// would take several times the memory of the records, and most of the allocations of a command.
//
// Like counts, logs is copied by value from a view to a transaction and back, so an aborted transaction leaves no trace.
type logs struct {
	requests requestLog
	// audit holds the pages of each auditPart.
	audit [2]auditPages
}

var errOutOfOrder = errors.New("the records are duplicated or out of order")

// yieldAll implements anyTable.each for a slice.
func yieldAll[T any](records []*T, yield func(rec any) error) error {
	for _, rec := range records {
		if err := yield(rec); err != nil {
			return err
		}
	}
	return nil
}
