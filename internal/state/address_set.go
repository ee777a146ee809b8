package state

import (
	"incusd/api"
	"incusd/internal/config/aclrule"
)

// MaxAddressSets bounds the address sets, and MaxAddressSetRow the row of one, in bytes of JSON.
const (
	MaxAddressSets   = 1000
	MaxAddressSetRow = 128 << 10
)

// An AddressSet is the row of a network address set. Its addresses are valid.
type AddressSet struct {
	Object
	Addresses []string `json:"addresses,omitempty"`
}

var addressSetTable = &table[AddressSet]{
	name:    "network-address-set",
	topic:   topicEntities,
	indexes: []index[AddressSet]{{name: primary, key: (*AddressSet).key}},
	limit:   MaxAddressSets,
	charges: perRow("network address sets", MaxAddressSets, func(s *AddressSet) string { return s.Project }),
	project: restrict(func(s *AddressSet) *string { return &s.Project }),
}

// AddressSets has the commands and queries of network address sets.
var AddressSets = &ObjectKind[AddressSet]{
	Name:           addressSetTable.name,
	ProjectFeature: ProjectFeatureNetworks,
	Object:         func(s *AddressSet) *Object { return &s.Object },
	table:          addressSetTable,
	texts:          objectTexts{noun: "network address set", inUse: "address set that is in use", command: "incus network address-set"},
	maxRow:         MaxAddressSetRow,
	checkName:      aclrule.ValidateName,
	check:          (*readTx).checkAddressSet,
	users:          (*readTx).addressSetUsers,
}

// AddressSet returns the address set of that name in exactly that project.
func (v *View) AddressSet(project, name string) (*AddressSet, bool) {
	return addressSetTable.get(v.txn, primary, project+separator+name)
}

// Ranges returns the parsed addresses. They may overlap.
func (s *AddressSet) Ranges() []aclrule.Range {
	ranges := make([]aclrule.Range, len(s.Addresses))
	for n, text := range s.Addresses {
		ranges[n], _ = aclrule.ParseRange(text)
	}
	return ranges
}

func (tx *readTx) checkAddressSet(s *AddressSet) error {
	seen := map[string]bool{}
	for n, text := range s.Addresses {
		if _, ok := aclrule.ParseRange(text); !ok {
			return api.Errorf(api.ConfigInvalid, "Invalid addresses: Unsupported address format %.80q at index %d", text, n).
				WithHint("use an IP address, a subnet such as 192.0.2.0/24, or a range such as 192.0.2.1-192.0.2.9")
		}
		if seen[text] {
			return api.Errorf(api.ConfigInvalid, "Invalid addresses: Duplicate address %q found at index %d", text, n).
				WithHint("the set already has this address")
		}
		seen[text] = true
	}
	for _, a := range tx.aclsNaming(s.Project, "$"+s.Name) {
		if err := tx.checkACLExpansion(a); err != nil {
			return err
		}
	}
	return nil
}

func (tx *readTx) addressSetUsers(project string) map[string][]string {
	users := map[string][]string{}
	for _, s := range addressSetTable.withPrefix(tx.Txn, primary, project+separator) {
		for _, a := range tx.aclsNaming(project, "$"+s.Name) {
			users[s.Name] = append(users[s.Name], a.url(aclKindName))
		}
	}
	return users
}
