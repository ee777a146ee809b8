package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"
)

// A referent is a kind of object that rows of other tables refer to.
type referent int

const (
	toMember  referent = iota // by ID
	toProject                 // by name
	toNetwork                 // by entity ID
)

// A rule says what happens to a row when its referent goes away.
type rule int

const (
	// ruleNone is for rows without such a reference. A test rejects it for a record that seems to have one.
	ruleNone rule = iota
	// ruleCascade deletes the row with its member or network.
	ruleCascade
	// ruleInherit gives the row to the successor of its member, at a replacement, a restore or a return. The row is kept
	// while its member is awaited, and deleted if the member is removed.
	ruleInherit
	// ruleRestrict prevents the deletion and the renaming of the row's project, and a change of its features.
	ruleRestrict
	// ruleCustom leaves the row to handwritten functions, because the outcome depends on the row or on other tables.
	ruleCustom
	// ruleRetain leaves the row unchanged. Its readers expect that the referent may be gone.
	ruleRetain
)

// A relation declares how the rows of a table depend on one referent.
type relation[T any] struct {
	rule rule
	// field returns the field of a row that names the referent.
	field func(*T) *string
	// conflicts reports whether the successor already has a row that excludes the inherited one, which is then deleted.
	conflicts func(t *table[T], txn *memdb.Txn, inherited *T) bool
	// handlers names the functions that implement ruleCustom. A test checks that they exist.
	handlers []string
}

func cascade[T any](field func(*T) *string) relation[T] {
	return relation[T]{rule: ruleCascade, field: field}
}

func inherit[T any](field func(*T) *string, conflicts func(*table[T], *memdb.Txn, *T) bool) relation[T] {
	return relation[T]{rule: ruleInherit, field: field, conflicts: conflicts}
}

func restrict[T any](field func(*T) *string) relation[T] {
	return relation[T]{rule: ruleRestrict, field: field}
}

func custom[T any](handlers ...string) relation[T] {
	return relation[T]{rule: ruleCustom, handlers: handlers}
}

func retain[T any]() relation[T] { return relation[T]{rule: ruleRetain} }

// A relatedTable is a table with records of any type that can declare relations. The logs cannot.
type relatedTable interface {
	hasRelated(txn *memdb.Txn, to referent, r rule, key string) bool
	dropRelated(tx *transaction, to referent, r rule, key string)
	inheritRows(tx *transaction, former, successor string)
}

// relatedTables returns the tables in the order in which cascades visit them, which is that of the snapshot.
func relatedTables() (all []relatedTable) {
	for _, t := range tables {
		if related, ok := t.(relatedTable); ok {
			all = append(all, related)
		}
	}
	return all
}

// dropRelated deletes the rows of all tables that refer to key under the rule r.
func (tx *transaction) dropRelated(to referent, r rule, key string) {
	for _, t := range relatedTables() {
		t.dropRelated(tx, to, r, key)
	}
}

// inheritRows gives the rows with ruleInherit to the successor of a member.
func (tx *transaction) inheritRows(former, successor string) {
	for _, t := range relatedTables() {
		t.inheritRows(tx, former, successor)
	}
}

// hasRestrictingRows reports whether a project has a row with ruleRestrict.
func (tx *readTx) hasRestrictingRows(project string) bool {
	return slices.ContainsFunc(relatedTables(), func(t relatedTable) bool { return t.hasRelated(tx.Txn, toProject, ruleRestrict, project) })
}

func (t *table[T]) relation(to referent) relation[T] {
	return [...]relation[T]{toMember: t.member, toProject: t.project, toNetwork: t.network}[to]
}

// related returns the rows that refer to key, in primary order; none unless the relation has the rule r. It scans the
// table, because the commands that need it are rare.
func (t *table[T]) related(txn *memdb.Txn, to referent, r rule, key string) []*T {
	declared := t.relation(to)
	if declared.rule != r {
		return nil
	}
	return slices.DeleteFunc(t.list(txn, primary), func(row *T) bool { return *declared.field(row) != key })
}

func (t *table[T]) hasRelated(txn *memdb.Txn, to referent, r rule, key string) bool {
	return len(t.related(txn, to, r, key)) > 0
}

func (t *table[T]) dropRelated(tx *transaction, to referent, r rule, key string) {
	for _, row := range t.related(tx.Txn, to, r, key) {
		t.drop(tx, row)
	}
}

func (t *table[T]) inheritRows(tx *transaction, former, successor string) {
	for _, row := range t.related(tx.Txn, toMember, ruleInherit, former) {
		t.drop(tx, row)
		next := *row
		*t.member.field(&next) = successor
		if t.member.conflicts == nil || !t.member.conflicts(t, tx.Txn, &next) {
			t.put(tx, &next)
		}
	}
}
