package state

// TransferHashes describes what a move to another cluster transfers of an instance or a custom volume besides its files. It has one
// hash for the settings, and one for each snapshot. A start changes the first one, but a stop does not.
func (v *View) TransferHashes(id string) []string {
	var hashes []string
	if i, ok := v.Instance(id); ok {
		hashes = append(hashes, hashOf(i.Root(), i.Description, WithoutVolatile(i.Config), mapForms(i.Devices)[0], i.Profiles, i.LastUsedAt))
	} else if e, ok := v.Entity(id); ok {
		hashes = append(hashes, hashOf(e.Description, WithoutVolatile(e.Config)))
	}
	for _, s := range v.AllSnapshots(id) {
		if s.Phase != SnapshotDeleting {
			hashes = append(hashes, hashOf(s.ID, s.Phase, s.Name, s.Hash()))
		}
	}
	return hashes
}

// TransferHash combines TransferHashes, for EntityDelete.Expect.
func (v *View) TransferHash(id string) string { return hashOf(v.TransferHashes(id)) }
