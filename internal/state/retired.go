package state

// retired is an ID that must not be used again: its server is no longer a member, or never became one. If a Raft server
// came back under that ID, its log might match ours in index and term but have different entries.
type retired struct {
	// Seq orders the IDs as they were retired, from 1.
	Seq uint64 `json:"seq"`
	ID  string `json:"id"`
}

var retiredTable = &table[retired]{
	name: "retired",
	indexes: []index[retired]{
		{name: primary, key: func(r *retired) string { return ordered(r.Seq) }},
		{name: "retired", key: func(r *retired) string { return r.ID }},
	},
	limit: MaxRetired,
}

// retire remembers that id must not be admitted, and evicts the oldest such IDs if there are too many. It ignores an
// empty id.
func (tx *transaction) retire(id string) {
	if _, ok := retiredTable.get(tx.Txn, "retired", id); ok || id == "" {
		return
	}
	seq := uint64(1)
	if last, ok := retiredTable.edge(tx.Txn, primary, true); ok {
		seq = last.Seq + 1
	}
	retiredTable.put(tx, &retired{Seq: seq, ID: id})
	for retiredTable.isOverfull(tx.counts) {
		oldest, _ := retiredTable.edge(tx.Txn, primary, false)
		retiredTable.drop(tx, oldest)
	}
}

// idUsed reports whether a member has or had that ID.
func (tx *readTx) idUsed(id string) bool {
	if _, ok := memberTable.get(tx.Txn, primary, id); ok {
		return true
	}
	_, ok := retiredTable.get(tx.Txn, "retired", id)
	return ok
}
