package entities

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// ACLs is the service for network ACLs.
var ACLs = &Objects[state.ACL, api.NetworkACL, api.NetworkACLPut]{
	Kind: state.ACLs,
	Show: func(a *state.ACL, usedBy []string) api.NetworkACL {
		return api.NetworkACL{
			NetworkACLPost: api.NetworkACLPost{Name: a.Name}, Project: a.Project, UsedBy: usedBy,
			NetworkACLPut: api.NetworkACLPut{
				Description: a.Description, Config: maps.Clone(a.Config),
				Ingress: mapped(a.Ingress, api.NetworkACLRule.Normalized), Egress: mapped(a.Egress, api.NetworkACLRule.Normalized),
			},
		}
	},
	Part: func(a api.NetworkACL) api.NetworkACLPut { return a.NetworkACLPut },
	row: func(project, name string, put api.NetworkACLPut) state.ACL {
		return state.ACL{
			Object:  state.Object{Project: project, Name: name, Description: put.Description, Config: withoutUnsetUserKeys(put.Config)},
			Ingress: mapped(put.Ingress, api.NetworkACLRule.Normalized), Egress: mapped(put.Egress, api.NetworkACLRule.Normalized),
		}
	},
	warn: warnAboutLastEgressRule,
}

// AddressSets is the service for network address sets.
var AddressSets = &Objects[state.AddressSet, api.NetworkAddressSet, api.NetworkAddressSetPut]{
	Kind: state.AddressSets,
	Show: func(s *state.AddressSet, usedBy []string) api.NetworkAddressSet {
		return api.NetworkAddressSet{
			NetworkAddressSetPost: api.NetworkAddressSetPost{Name: s.Name}, Project: s.Project, UsedBy: usedBy,
			NetworkAddressSetPut: api.NetworkAddressSetPut{
				Description: s.Description, Config: maps.Clone(s.Config), Addresses: append([]string{}, s.Addresses...),
			},
		}
	},
	Part: func(s api.NetworkAddressSet) api.NetworkAddressSetPut { return s.NetworkAddressSetPut },
	row: func(project, name string, put api.NetworkAddressSetPut) state.AddressSet {
		return state.AddressSet{
			Object:    state.Object{Project: project, Name: name, Description: put.Description, Config: withoutUnsetUserKeys(put.Config)},
			Addresses: mapped(put.Addresses, strings.TrimSpace),
		}
	},
}

// mapped returns the results of f for a list. It never returns nil, which clients would get as null.
func mapped[T any](list []T, f func(T) T) []T {
	out := make([]T, len(list))
	for i, item := range list {
		out[i] = f(item)
	}
	return out
}

// withoutUnsetUserKeys keeps other keys with an empty value, so that the command refuses their misspelled names.
func withoutUnsetUserKeys(config map[string]string) map[string]string {
	out := maps.Clone(config)
	maps.DeleteFunc(out, func(key, value string) bool { return value == "" && strings.HasPrefix(key, "user.") })
	return out
}

func warnAboutLastEgressRule(ctx context.Context, view *raftstore.View, old, next *state.ACL) {
	if old.AllowsEgress() && !next.AllowsEgress() && len(state.ACLs.UsedBy(view.View, old.Project)[old.Name]) > 0 {
		support.Warn(ctx, []string{fmt.Sprintf("The network ACL %q is in use, and no longer allows any egress; "+
			"its NICs can open connections only if another ACL or security.acls.default.egress.action allows it", old.Name)})
	}
}
