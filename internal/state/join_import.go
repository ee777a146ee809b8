package state

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

const KindJoinImport = "join.import"

var joinImportCommands = []command{declare(KindJoinImport, applyJoinImport, requireAdmin)}

// JoinImport is the body of "join.import": it adds one object of a server that has joined with its data. One of its objects
// is set. The command never changes an object that the cluster has. It is idempotent, and rejected with Conflict if another object
// has the name or the ID.
type JoinImport struct {
	MemberID   string      `json:"member_id"`
	Project    *Project    `json:"project,omitempty"`
	AddressSet *AddressSet `json:"address_set,omitempty"`
	// ACLs has several rows if their rules name each other.
	ACLs []ACL `json:"acls,omitempty"`
	// Entity is a bridge, which all members create, or a custom volume of the member.
	Entity   *EntityRecover    `json:"entity,omitempty"`
	Profile  *Profile          `json:"profile,omitempty"`
	Image    *Image            `json:"image,omitempty"`
	Alias    *ImageAlias       `json:"alias,omitempty"`
	Instance *ImportedInstance `json:"instance,omitempty"`
	// Snapshots are complete, and the oldest is first.
	Snapshots []Snapshot `json:"snapshots,omitempty"`
	// InOwnProject exempts the Snapshots from the rules of their project, which was imported too and may be younger than they are.
	InOwnProject bool     `json:"in_own_project,omitempty"`
	Forward      *Forward `json:"forward,omitempty"`
}

func (b *JoinImport) requires() Feature {
	if b.Forward != nil {
		return b.Forward.requires()
	}
	if b.Instance == nil {
		return featureBase
	}
	row := b.Instance.Row
	return max(requiredIf(len(row.StartedWith) > 0, FeatureStartedWith), requiredIf(row.TestedKeys != "", FeatureTestedKeys))
}

// An ImportedInstance is an instance that keeps its ID and its power state.
type ImportedInstance struct {
	Row Instance `json:"row"`
	// Expanded is the HashExpanded that the instance must have with the cluster's profiles.
	Expanded string `json:"expanded"`
	// FormerName is set if the instance is renamed.
	FormerName string `json:"former_name,omitempty"`
	// Addresses is InstanceCreate.Addresses.
	Addresses map[string][]string `json:"addresses,omitempty"`
}

// HashExpanded is a SHA-256 of a configuration and its devices, in hex. It ignores empty values.
func HashExpanded(config map[string]string, devices map[string]map[string]string) string {
	return hashOf(WithoutEmpty(config), collect.MapValues(devices, WithoutEmpty))
}

// HasSameSettings reports whether two profiles have the same effect on an instance.
func (p *Profile) HasSameSettings(other *Profile) bool {
	return HashExpanded(p.Config, p.Devices) == HashExpanded(other.Config, other.Devices)
}

// HasSameRules reports whether two ACLs have the same effect.
func (a *ACL) HasSameRules(other *ACL) bool {
	return slices.Equal(a.Ingress, other.Ingress) && slices.Equal(a.Egress, other.Egress)
}

// HasSameAddresses reports whether two address sets have the same entries.
func (s *AddressSet) HasSameAddresses(other *AddressSet) bool {
	return maps.Equal(collect.Set(s.Addresses), collect.Set(other.Addresses))
}

func applyJoinImport(tx *transaction, b *JoinImport) (any, error) {
	if _, err := tx.recoveringMember(b.MemberID); err != nil {
		return nil, api.Errorf(api.MemberNotFound, "%s", api.AsError(err).Message) // any other reason concerns the object
	}
	switch {
	case b.Project != nil:
		return nil, tx.importProject(b.Project)
	case b.AddressSet != nil:
		return nil, tx.importAddressSet(b.AddressSet)
	case len(b.ACLs) > 0:
		return nil, tx.importACLs(b.ACLs)
	case b.Entity != nil:
		return nil, tx.importEntity(*b.Entity, b.MemberID)
	case b.Profile != nil:
		return nil, tx.importProfile(b.Profile)
	case b.Image != nil:
		return nil, tx.importImage(b.Image, b.MemberID)
	case b.Alias != nil:
		return nil, tx.importAlias(b.Alias)
	case b.Instance != nil:
		return nil, tx.importInstance(b.Instance, b.MemberID)
	case len(b.Snapshots) > 0:
		return nil, tx.importSnapshots(b)
	case b.Forward != nil:
		return nil, tx.importForward(b.Forward)
	}
	return nil, badRequest("The import has no object")
}

// repeatedImport is the result of an import whose name the cluster already has. isSame says that the object is the imported one.
func repeatedImport(isSame bool) error {
	if isSame {
		return nil
	}
	return api.Errorf(api.Conflict, "The cluster has another one of that name")
}

// repeatedID is repeatedImport for an ID.
func repeatedID(isSame bool) error {
	if isSame {
		return nil
	}
	return api.Errorf(api.Conflict, "The cluster has one with the same ID, so this server is a clone of a member").
		WithHint("delete it on this server; to keep its data, copy it first, which assigns a new ID")
}

func (tx *transaction) importProject(p *Project) error {
	if old, exists := projectOf(tx.Txn, p.Name); exists {
		return repeatedImport(old.Hash() == p.Hash())
	}
	_, err := applyProjectCreate(tx, &ProjectCreate{Project: *p})
	return err
}

func (tx *transaction) importAddressSet(s *AddressSet) error {
	if old, exists := tx.view().AddressSet(s.Project, s.Name); exists {
		return repeatedImport(old.HasSameAddresses(s))
	}
	_, err := AddressSets.applyCreate(tx, &ObjectCreate[AddressSet]{Row: *s})
	return err
}

// importACLs creates all rows before it validates their rules.
func (tx *transaction) importACLs(acls []ACL) error {
	var added []*ACL
	for _, a := range acls {
		if old, exists := tx.view().ACL(a.Project, a.Name); exists {
			if err := repeatedImport(old.HasSameRules(&a)); err != nil {
				return err
			}
			continue
		}
		if _, err := ACLs.applyCreate(tx, &ObjectCreate[ACL]{Row: ACL{Object: a.Object}}); err != nil {
			return err
		}
		added = append(added, &a)
	}
	for _, a := range added {
		if err := ACLs.put(tx, a, "updated", nil); err != nil {
			return err
		}
	}
	return nil
}

func (tx *transaction) importEntity(b EntityRecover, member string) error {
	b.MemberID = member
	if old, exists := entityTable.get(tx.Txn, primary, b.ID); exists {
		_, hasPart := old.Members[member]
		return repeatedID(hasPart && old.Name == b.Name)
	}
	if b.Kind != EntityNetwork {
		_, err := applyEntityRecover(tx, &b)
		return err
	}
	if _, taken := tx.named(b.Kind, b.Project, "", b.Name, ""); taken {
		return repeatedImport(false)
	}
	if err := checkOwn(b.MemberConfig); err != nil {
		return err
	}
	_, err := applyEntityCreate(tx, &EntityCreate{
		ID: b.ID, Kind: b.Kind, Project: b.Project, Name: b.Name, Type: b.Type, Description: b.Description, Config: b.Config,
		CreatedAt: b.CreatedAt, AllMembers: true,
	})
	if err != nil {
		return err
	}
	e, _ := entityTable.get(tx.Txn, primary, b.ID)
	e = e.Clone()
	e.Members[member] = EntityMember{Config: WithoutEmpty(b.MemberConfig), Status: EntityPending}
	return tx.putEntity(e)
}

// importProfile also sets the profile "default" of an imported project, which exists from the start.
func (tx *transaction) importProfile(p *Profile) error {
	old, exists := findProfile(tx.Txn, p.Project, p.Name)
	if !exists {
		_, err := applyProfileCreate(tx, &ProfileCreate{Profile: *p})
		return err
	}
	if _, hasRow := profileTable.get(tx.Txn, primary, profileKey(p.Project, p.Name)); hasRow || len(instancesByProfile(tx.Txn, old)) > 0 {
		return repeatedImport(old.HasSameSettings(p))
	}
	_, err := applyProfileUpdate(tx, &ProfileUpdate{Profile: *p, Expect: old.Hash()})
	return err
}

func (tx *transaction) importImage(i *Image, member string) error {
	if _, exists := tx.view().Image(i.Project, i.Fingerprint); exists {
		return nil // the member reports its files
	}
	_, err := applyImageCreate(tx, &ImageCreate{Image: *i, MemberID: member})
	return err
}

func (tx *transaction) importAlias(a *ImageAlias) error {
	if _, exists := tx.view().ImageAlias(a.Project, a.Name); exists {
		return nil
	}
	return tx.addAlias(a)
}

func (tx *transaction) importInstance(b *ImportedInstance, member string) error {
	if old, exists := instanceTable.get(tx.Txn, primary, b.Row.ID); exists {
		return repeatedID(old.MemberID == member)
	}
	row := b.Row
	row.MemberID = member
	if _, err := applyInstanceRecover(tx, &InstanceRecover{Instance: row}); err != nil {
		return err
	}
	i, _ := instanceTable.get(tx.Txn, primary, row.ID)
	if HashExpanded(tx.view().Expand(i)) != b.Expanded {
		return api.Errorf(api.Conflict, "The cluster's profiles would change its configuration").
			WithHint("give its profiles other names with rename")
	}
	i = i.Clone()
	i.Running = row.Running
	if b.FormerName != "" {
		i.Name = b.FormerName
		i = tx.renamedInstance(i, row.Name)
	}
	instanceTable.put(tx, i)
	tx.importedAddresses = b.Addresses
	return nil
}

func (tx *transaction) importSnapshots(b *JoinImport) error {
	for _, s := range b.Snapshots {
		p, _ := subjectByID(tx.Txn, s.Parent)
		if p.MemberID != b.MemberID || (s.Instance == nil) != (p.Instance == nil) {
			return api.Errorf(api.NotFound, "The instance or volume of the snapshot %.80q was not found", s.Name)
		}
		if old, exists := snapshotTable.get(tx.Txn, primary, s.ID); exists {
			if err := repeatedID(old.Parent == s.Parent); err != nil {
				return err
			}
			continue
		}
		if !b.InOwnProject {
			s.Size = adoptedSize(p, s.Size)
		}
		if err := tx.permitSnapshots(p.Project, p.Pool, s.Size, 1); err != nil && !b.InOwnProject {
			return err
		}
		s.Phase = SnapshotCreated
		if err := tx.insertSnapshot(p, s, 0); err != nil {
			return err
		}
	}
	return nil
}

func (tx *transaction) importForward(f *Forward) error {
	if old, exists := forwardTable.get(tx.Txn, primary, f.key()); exists {
		return repeatedImport(old.Hash() == f.Hash())
	}
	_, err := applyForwardCreate(tx, &ForwardCreate{Forward: *f})
	return err
}

// A JoinRehearsal applies the imports of a join to a private copy of the tables.
type JoinRehearsal struct{ tables *batch }

// RehearseJoin returns a copy of the latest tables in which a server with that ID, name and address has become a member.
func (v *View) RehearseJoin(id, name, address string) (*JoinRehearsal, error) {
	r := &JoinRehearsal{tables: &batch{db: v.db.Snapshot(), counts: v.counts}}
	return r, r.run(func(tx *transaction) error {
		if _, isAdmitted := memberTable.get(tx.Txn, primary, id); !isAdmitted {
			memberTable.put(tx, &Member{
				ID: id, Number: clusterOf(tx.Txn).NextNumber, Name: name, Address: address, CommandVersion: CommandVersion,
				State: MemberJoining, Role: RoleSpare, FailureDomain: DefaultFailureDomain, Groups: []string{DefaultGroup},
			})
		}
		_, err := applyMemberActivate(tx, &MemberActivate{ID: id})
		return err
	})
}

// Import applies "join.import", or returns its rejection.
func (r *JoinRehearsal) Import(b JoinImport) error {
	return r.run(func(tx *transaction) error {
		_, err := applyJoinImport(tx, &b)
		return err
	})
}

// View returns the tables after the imports so far. It has no index, logs or watch channels.
func (r *JoinRehearsal) View() *View {
	return &View{txn: r.tables.db.Txn(false), counts: r.tables.counts}
}

func (r *JoinRehearsal) run(apply func(*transaction) error) error {
	tx := r.tables.begin(&Command{Kind: KindJoinImport})
	defer tx.Txn.Abort()
	if err := apply(tx); err != nil {
		return err
	}
	if err := tx.follow(tx.configuresReplication()); err != nil {
		return err
	}
	r.tables.commit(tx)
	return nil
}
