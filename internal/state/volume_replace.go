package state

import (
	"cmp"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A ReplacementPhase says how far the content of a volume has been replaced.
type ReplacementPhase string

// Phases of a VolumeReplacement.
const (
	// ReplacementFilling: the new content is being written to the spare volume.
	ReplacementFilling ReplacementPhase = "filling"
	// ReplacementSwitched: the instance has its new root volume, and the member must swap the volume with the spare one.
	ReplacementSwitched ReplacementPhase = "switched"
	// ReplacementDecided: the volume has its final content, old or new. The member must delete the other one.
	ReplacementDecided ReplacementPhase = "decided"
)

// A VolumeReplacement is a custom volume's part in an InstanceRestore. A custom volume is found by its name, so the command that
// switches the root volume can only oblige the member to swap it. Nothing may use the volume until then. The zero value means
// that there is no replacement.
type VolumeReplacement struct {
	Instance string `json:"instance"`
	// Spare is the name of the volume with the new content, in the same pool and project. It has no row.
	Spare string           `json:"spare"`
	Phase ReplacementPhase `json:"phase"`
}

func (r VolumeReplacement) isOpen() bool { return r.Phase != "" && r.Phase != ReplacementDecided }

func spareName(root, volume string) string { return "spare-" + hashOf(root, volume)[:16] }

// ReplacedVolumes returns the custom volumes of all members that have a VolumeReplacement.
func (v *View) ReplacedVolumes() []*Entity { return entityTable.list(v.txn, "replacement") }

// AwaitsInstance reports whether the restore that replaces a volume is still pending on its instance.
func (v *View) AwaitsInstance(e *Entity) bool { return awaitsInstance(v.txn, e) }

func awaitsInstance(txn *memdb.Txn, e *Entity) bool {
	i, ok := instanceTable.get(txn, primary, e.Replacement.Instance)
	return ok && i.MemberID == e.Home() && i.Operation().Kind == OperationRebuild
}

func errVolumeReplacing(e *Entity) error {
	return api.Errorf(api.Conflict, "The storage volume %q is being restored together with an instance", e.Name).
		WithHint("see incus operation list, or the log of its member; try again when the restore has ended")
}

// checkNotReplacing rejects a change of a volume's name, configuration or place until the remains of a replacement are deleted.
func (e *Entity) checkNotReplacing() error {
	if e.Replacement.Phase != "" {
		return errVolumeReplacing(e)
	}
	return nil
}

// checkContentDecided rejects the use of a volume whose content may yet be replaced, and of an instance that attaches one. The
// instance that is being restored is exempt until the switch, because its start aborts the restore.
func checkContentDecided(txn *memdb.Txn, id string) error {
	for _, e := range entityTable.list(txn, "replacement") {
		if r := e.Replacement; !r.isOpen() || r.Phase == ReplacementFilling && r.Instance == id {
			continue
		}
		isVolume := func(v ReplicaVolume) bool { return v.Parent == e.ID }
		i, isInstance := instanceTable.get(txn, primary, id)
		if e.ID == id || isInstance && slices.ContainsFunc(attachedVolumes(txn, i, expanded(txn, i).Devices), isVolume) {
			return errVolumeReplacing(e)
		}
	}
	return nil
}

// checkRestoreDecided rejects a round of an instance that could pair the old root volume with new custom volumes.
func checkRestoreDecided(txn *memdb.Txn, instance string) error {
	for _, e := range entityTable.list(txn, "replacement", instance) {
		if e.Replacement.isOpen() {
			return errVolumeReplacing(e)
		}
	}
	return nil
}

// beginReplacements records the spare volumes of a restore whose new root volume has the ID root.
func (tx *transaction) beginReplacements(i *Instance, root string, volumes []string) error {
	for _, id := range volumes {
		e, err := tx.volumeBeside(i, id)
		if err != nil {
			return err
		}
		if err := cmp.Or(tx.checkChange(e, true), checkNotMoving(tx.Txn, id)); err != nil {
			return err
		}
		tx.setReplacement(e, VolumeReplacement{Instance: i.ID, Spare: spareName(root, id), Phase: ReplacementFilling})
	}
	return nil
}

// switchReplacements commits the volumes of beginReplacements to their new content.
func (tx *transaction) switchReplacements(i *Instance, root string, volumes []string) error {
	for _, id := range volumes {
		e, err := tx.volumeBeside(i, id)
		if err != nil {
			return err
		}
		r := e.Replacement
		if r.Spare != spareName(root, id) || r.Phase != ReplacementFilling {
			return errRestoreAborted()
		}
		r.Phase = ReplacementSwitched
		tx.setReplacement(e, r)
		tx.emitEntity(e, "restored", map[string]any{"instance": i.Name})
	}
	return nil
}

// abortReplacements leaves the volumes of an instance's restore with their old content, unless it has switched.
func (tx *transaction) abortReplacements(instance string) {
	for _, e := range entityTable.list(tx.Txn, "replacement", instance) {
		if r := e.Replacement; r.Phase == ReplacementFilling {
			r.Phase = ReplacementDecided
			tx.setReplacement(e, r)
		}
	}
}

func (tx *transaction) setReplacement(e *Entity, r VolumeReplacement) {
	e = e.Clone()
	e.Replacement = r
	entityTable.put(tx, e)
}

// VolumeBeside returns a custom volume by its ID, if it is in an instance's project and on its member.
func (v *View) VolumeBeside(i *Instance, id string) (*Entity, error) {
	return v.read().volumeBeside(i, id)
}

func (tx *readTx) volumeBeside(i *Instance, id string) (*Entity, error) {
	e, ok := entityTable.get(tx.Txn, primary, id)
	switch {
	case !ok || e.Deleting || e.Kind != EntityVolume || e.Project != ownerOf(tx.Txn, i.Project, ProjectFeatureVolumes):
		return nil, api.Errorf(api.NotFound, "A storage volume of instance %q was deleted, or moved to another project", i.Name)
	case e.Home() != i.MemberID:
		return nil, api.Errorf(api.Conflict, "The storage volume %q is not on the member of instance %q", e.Name, i.Name).
			WithHint("move it there first; see incus storage volume list %s", e.Pool)
	}
	return e, nil
}

// requireParents is a policy for a command about an instance and custom volumes, which may belong to the default project.
func requireParents[B any](parents func(tx *readTx, b *B) []string) policy[B] {
	return func(tx *readTx, p *principal, b *B) error {
		for _, id := range parents(tx, b) {
			if err := requireProject(func(tx *readTx, _ *B) string { return tx.projectOfSubject(id) })(tx, p, b); err != nil {
				return err
			}
		}
		return nil
	}
}

const (
	KindVolumeSettle   = "volume.settle"
	KindVolumeRestored = "volume.restored"
)

var volumeReplaceCommands = []command{
	declare(KindVolumeSettle, applyVolumeSettle, requireAdmin),
	declare(KindVolumeRestored, applyVolumeRestored, requireAdmin),
}

// VolumeSettle is the body of "volume.settle": the member of a volume has done what the phase of its VolumeReplacement asks for.
// The command has no effect if that has changed since.
type VolumeSettle struct {
	ID   string            `json:"id"`
	Done VolumeReplacement `json:"done"`
}

func applyVolumeSettle(tx *transaction, b *VolumeSettle) (any, error) {
	p, err := tx.ownedParent(b.ID, 0)
	if err != nil || p.Volume == nil || p.Volume.Replacement != b.Done {
		return nil, err
	}
	var next VolumeReplacement
	if b.Done.Phase == ReplacementSwitched {
		next = b.Done
		next.Phase = ReplacementDecided
	}
	tx.setReplacement(p.Volume, next)
	return nil, nil
}

// VolumeRestored is the body of "volume.restored", which only emits that event. A single volume is replaced without a command.
type VolumeRestored struct {
	ID string              `json:"id"`
	By *api.EventRequestor `json:"by,omitempty"`
}

func applyVolumeRestored(tx *transaction, b *VolumeRestored) (any, error) {
	if e, ok := entityTable.get(tx.Txn, primary, b.ID); ok && e.Kind == EntityVolume {
		context := tx.volumeContext(e, "restored", nil)
		tx.add(Event{Action: e.Kind + "-restored", Source: e.url(), Project: e.Project, Context: context, Requestor: b.By})
	}
	return nil, nil
}
