package state

import "incusd/api"

// TryRefresh reports why a refresh of a copy could not be completed: by adding snapshots, deleting the outdated ones, and
// updating its settings. It changes nothing. update.Expect is ignored. The error names only objects that by may see.
func (v *View) TryRefresh(update InstanceUpdate, added []Snapshot, outdated []*Snapshot, by *api.EventRequestor) error {
	_, err := v.simulate(func(tx *transaction) error {
		tx.cmd.Kind, tx.cmd.Requestor = KindInstanceUpdate, by
		i, err := tx.ownedInstance(update.ID, update.Generation)
		if err != nil {
			return err
		}
		update.Expect = i.Hash()
		if _, err := applyInstanceUpdate(tx, &update); err != nil {
			return err
		}
		for _, batch := range SnapshotBatches(SnapshotAdd{Parent: i.ID, Generation: i.Generation}, added) {
			if _, err := applySnapshotAdd(tx, &batch); err != nil {
				return err
			}
		}
		for _, s := range outdated {
			if row, ok := snapshotTable.get(tx.Txn, primary, s.ID); ok {
				snapshotTable.drop(tx, row)
			}
		}
		return nil
	})
	return err
}
