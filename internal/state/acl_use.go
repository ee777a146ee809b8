package state

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

// Networks and NICs refer to ACLs by name. Releases before featureACLs stored any name on a NIC, and refused to start the
// instance. Such a value is checked only when it changes, so that the instance can still be edited and moved; until then,
// View.ACLPolicyOf fails for it.

const (
	// ACLsKey is the key of networks and NICs that lists their ACLs, and the prefix of the keys for the defaults.
	ACLsKey = "security.acls"
	// MaxAttachedACLs bounds the names in one ACLsKey.
	MaxAttachedACLs = 16
)

// aclSettings returns the keys of a network or NIC that concern ACLs.
func aclSettings(config map[string]string) map[string]string {
	settings := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if strings.HasPrefix(key, ACLsKey) && config[key] != "" {
			settings[key] = config[key]
		}
	}
	return settings
}

// SameACLKeys reports whether two configurations of a network or NIC have the same ACLs and defaults.
func SameACLKeys(a, b map[string]string) bool { return maps.Equal(aclSettings(a), aclSettings(b)) }

// aclUsers returns the URLs of the networks, profiles, instances and other ACLs that name the ACLs of a project. That
// includes the instances whose NIC comes from a profile, and the settings that a rollback would restore. It scans the tables.
func (tx *readTx) aclUsers(project string) map[string][]string {
	users := map[string][]string{}
	add := func(url string, config map[string]string) {
		for _, name := range api.ParseList(config[ACLsKey]) {
			users[name] = append(users[name], url)
		}
	}
	addNICs := func(url string, p *Profile) {
		for _, name := range slices.Sorted(maps.Keys(p.Devices)) {
			if device := p.Devices[name]; device[ACLsKey] != "" && ownerOf(tx.Txn, p.Project, ProjectFeatureNetworks) == project {
				add(url, device)
			}
		}
	}
	for _, network := range entitiesIn(tx.Txn, EntityNetwork, project) {
		for _, e := range network.possibleStates() {
			if !e.Deleting {
				add(e.url(), e.Config)
			}
		}
	}
	for _, p := range profileTable.list(tx.Txn, primary) {
		addNICs(p.url(), p)
	}
	instances := tx.view().Instances("")
	for _, m := range moveTable.list(tx.Txn, primary) {
		if m.Phase == MoveStarting {
			instances = append(instances, m.Former)
		}
	}
	for _, i := range instances {
		addNICs(i.URL(), expanded(tx.Txn, i))
	}
	for _, a := range aclTable.withPrefix(tx.Txn, primary, project+separator) {
		for _, other := range tx.aclsNaming(project, a.Name) {
			if other.Name != a.Name {
				users[a.Name] = append(users[a.Name], other.url(aclKindName))
			}
		}
	}
	return users
}

// findACLs returns the ACLs that the ACLsKey of a network or NIC names. project has the ACLs.
func (tx *readTx) findACLs(project string, config map[string]string) ([]*ACL, *api.Error) {
	names := api.ParseList(config[ACLsKey])
	if len(names) > MaxAttachedACLs {
		return nil, api.Errorf(api.ConfigInvalid, "%s names %d network ACLs, the limit is %d", ACLsKey, len(names), MaxAttachedACLs).
			WithHint("combine their rules in fewer ACLs")
	}
	var acls []*ACL
	for _, name := range names {
		a, ok := tx.view().ACL(project, name)
		switch {
		case !ok:
			return nil, api.Errorf(api.ConfigInvalid, "Network ACL %.80q does not exist", name).
				WithHint("create it with incus network acl create, or remove it from %s", ACLsKey)
		case slices.Contains(acls, a):
			return nil, api.Errorf(api.ConfigInvalid, "Network ACL %q specified multiple times", name).WithHint("name it once")
		}
		acls = append(acls, a)
	}
	return acls, nil
}

// checkNetworkACLs rejects a network whose ACLs do not exist, or that cannot filter.
func (tx *readTx) checkNetworkACLs(e *Entity) error {
	if !tx.has(featureACLs) || len(aclSettings(e.Config)) == 0 {
		return nil
	}
	if e.Type != "bridge" {
		return errCannotFilter()
	}
	if _, err := tx.findACLs(e.Project, e.Config); err != nil {
		return err
	}
	return nil
}

func errCannotFilter() *api.Error {
	return api.Errorf(api.ConfigInvalid, "Network ACLs require a managed bridge or overlay").
		WithHint("unset %s and %[1]s.default.*, or use such a network", ACLsKey)
}

// nicACLs returns the ACLs that a NIC of a project names itself. It fails if they could not be enforced.
func (tx *readTx) nicACLs(project string, device map[string]string) ([]*ACL, *api.Error) {
	if device["type"] != "nic" || len(aclSettings(device)) == 0 {
		return nil, nil
	}
	// The restriction comes first, so that a tenant cannot probe which ACLs exist.
	if p, ok := projectOf(tx.Txn, project); ok && p.restricted() {
		if err := p.aclRestriction(device); err != nil {
			return nil, err
		}
	}
	bridge := bridgeOf(tx.Txn, project, device)
	if bridge == nil {
		return nil, errCannotFilter()
	}
	return tx.findACLs(bridge.Project, device)
}

// checkNICACLs checks the new and changed NICs of a profile, or of an instance's own devices. old may be nil.
func (tx *readTx) checkNICACLs(old, next *Profile) error {
	if !tx.has(featureACLs) {
		return nil
	}
	for _, name := range changedDevices(old, next) {
		if _, err := tx.nicACLs(next.Project, next.Devices[name]); err != nil {
			return api.Errorf(err.Reason, "Device validation failed for %q: %s", name, err.Message).WithHint("%s", err.Hint)
		}
	}
	return nil
}

// changedDevices returns the sorted names of the devices that old lacks, or has with other options. old may be nil.
func changedDevices(old, next *Profile) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(next.Devices)), func(name string) bool {
		return old != nil && maps.Equal(old.Devices[name], next.Devices[name])
	})
}

// localOrNil is local for an instance that may be nil.
func (i *Instance) localOrNil() *Profile {
	if i == nil {
		return nil
	}
	return i.local()
}
