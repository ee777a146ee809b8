package moves

import (
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// checkComplete fails with api.CopyDiffers unless the rounds of a move have compared every volume and snapshot that the switch
// assigns to another member or pool. It takes that list from the rows before and after the switch, and not from the code that has
// chosen what to send, so that it notices an omission there.
func (s *Service) checkComplete(m *state.Move, verify *storage.Verification) error {
	before := s.cfg.Store.Local().View
	now, ok := before.Move(m.ID)
	if !ok || now.Phase != state.MoveCopying {
		return errEnded()
	}
	after, err := before.AfterSwitch(now)
	if err != nil {
		return err
	}
	parents := []string{m.Subject()}
	if i, ok := after.Instance(m.Subject()); ok {
		for _, attached := range after.AttachedVolumes(i) {
			parents = append(parents, attached.Parent)
		}
	}
	for _, id := range parents {
		from, _ := before.Subject(id)
		to, _ := after.Subject(id)
		if from.MemberID == to.MemberID && from.Pool == to.Pool { // a clone within the pool has its own verification
			continue
		}
		pool, volume := storage.Pool{Name: from.Pool}, storage.Volume{Project: from.Project, Name: from.Name}
		if from.Instance != nil {
			volume = storage.ContainerVolume(from.Instance.Root())
		}
		if !verify.WasEqual(pool, volume, "") {
			return errOmitted(from.String())
		}
		if from.Instance != nil && m.Change.DropSnapshots { // their rows stay until the move is done
			continue
		}
		snapshots := after.Snapshots(id)
		if n := slices.IndexFunc(snapshots, func(s *state.Snapshot) bool { return !verify.WasEqual(pool, volume, s.ID) }); n >= 0 {
			return errOmitted(fmt.Sprintf("snapshot %q of the %s", snapshots[n].Name, from))
		}
	}
	return nil
}

func errOmitted(name string) error {
	return api.Errorf(api.CopyDiffers, "The %s belongs to the move, but was not copied and compared", name).
		WithHint("the source is intact; repeat the move, and report a bug if this recurs")
}
