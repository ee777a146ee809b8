package state

import "slices"

// endMovesOf ends the moves of a member that is about to leave the cluster. It keeps every copy that may be the last one.
func (tx *transaction) endMovesOf(member string) {
	for _, m := range moveTable.list(tx.Txn, primary) {
		if member != m.Source && member != m.Target {
			continue
		}
		const failure = "A member was removed from the cluster during the move"
		switch {
		case m.Phase == MoveCopying:
			tx.endMove(m, MoveAborted, failure)
		case m.Phase == MoveStarting && member == m.Source:
			tx.finishMove(m)
		case m.Phase == MoveStarting:
			tx.rollBackMove(m, failure)
			tx.holdInstance(m.Subject(), "The target of its move was removed from the cluster, and may have started it")
		case m.Phase == MoveDone && member == m.Target && tx.isOnTarget(m): // the source's data become unknown data
			moveTable.drop(tx, m)
			continue
		}
		m, _ = moveTable.get(tx.Txn, primary, m.ID)
		tx.markCleaned(m, member)
	}
}

// isOnTarget reports whether the target still has a volume of a move.
func (tx *readTx) isOnTarget(m *Move) bool {
	return slices.ContainsFunc(m.Volumes, func(v MovedVolume) bool {
		p, ok := subjectByID(tx.Txn, v.Parent)
		return ok && p.MemberID == m.Target
	})
}

// forgetMoves drops all moves at a restore or a quorum recovery. They may have ended either way in the lost part of the
// history, so no data is deleted, and no instance is started that may be running on the other member.
func (tx *transaction) forgetMoves() {
	for _, m := range moveTable.list(tx.Txn, primary) {
		if m.InProgress() {
			tx.endMove(m, MoveAborted, "")
			tx.holdInstance(m.Subject(), "It was being moved in the recovered state, and may be running on the other member")
		}
		moveTable.drop(tx, m)
	}
}

// holdInstance keeps an instance that should run from being started without a request. A running container is adopted.
func (tx *transaction) holdInstance(id, why string) {
	if i, ok := instanceTable.get(tx.Txn, primary, id); ok && i.Running {
		i = i.Clone()
		i.Running, i.Failure, i.AutostartSuspended = false, why+"; start it when no other copy runs", true
		instanceTable.put(tx, i)
	}
}
