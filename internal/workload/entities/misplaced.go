package entities

import (
	"fmt"
	"slices"
	"strings"

	"incusd/api"
)

// misplaced finds the values given by a joining server that would have no effect. They are for a pool or network that
// the cluster does not have, or for a key that is the same on all members, or the key has two different values. If such
// a value were ignored without a word, a pool could end up on another disk than its owner wants, for good.
//
// An empty value is fine, since it means the default. So is the driver of a pool: it is the cluster's, but the examples
// of Incus give it here.
func misplaced(rows []api.JoinEntity, values []api.ClusterMemberConfigKey) []api.Error {
	var problems []api.Error
	type place struct{ entity, name, key string }
	given := map[place]string{}
	for _, v := range values {
		if v.Value == "" || v.Key == "driver" {
			continue
		}
		if err := misplacedValue(rows, v); err != nil {
			problems = append(problems, *err)
		}
		at := place{v.Entity, v.Name, v.Key}
		if other, ok := given[at]; ok && other != v.Value {
			problems = append(problems, *api.Errorf(api.ConfigInvalid, "member_config: %q of the %s %q has two values: %s and %s", v.Key, kindText(v.Entity), v.Name, other, v.Value).
				WithHint("remove one of them"))
		}
		given[at] = v.Value
	}
	return problems
}

// misplacedOnWitness is misplaced for a witness, on which no value has an effect.
func misplacedOnWitness(values []api.ClusterMemberConfigKey) []api.Error {
	if !slices.ContainsFunc(values, func(v api.ClusterMemberConfigKey) bool { return v.Value != "" }) {
		return nil
	}
	return []api.Error{*api.Errorf(api.ConfigInvalid, "member_config: the token admits a witness, which has no storage pools or networks").
		WithHint("remove member_config, or use a token that was issued without --witness")}
}

func misplacedValue(rows []api.JoinEntity, v api.ClusterMemberConfigKey) *api.Error {
	if !slices.Contains(sharedKinds(), v.Entity) {
		return api.Errorf(api.ConfigInvalid, "member_config: unknown entity type %q (key %q of %q)", v.Entity, v.Key, v.Name).
			WithHint("use %s", strings.Join(sharedKinds(), " or "))
	}
	var names []string
	found := false
	for _, row := range rows {
		if row.Kind != v.Entity {
			continue
		}
		names = append(names, row.Name)
		if row.Name != v.Name {
			continue
		}
		if isOwnKey(row.Kind, row.Type, v.Key) || row.Config[v.Key] == v.Value {
			return nil
		}
		found = true
	}
	if !found {
		return api.Errorf(api.ConfigInvalid, "member_config: the cluster has no %s %q; it has: %s", kindText(v.Entity), v.Name, listed(names)).
			WithHint("correct the name, or remove the entry")
	}
	return notOwn(rows, v)
}

// notOwn rejects a value for a cluster-wide key, and lists the member-specific keys.
func notOwn(rows []api.JoinEntity, v api.ClusterMemberConfigKey) *api.Error {
	row := rows[slices.IndexFunc(rows, func(row api.JoinEntity) bool { return row.Kind == v.Entity && row.Name == v.Name })]
	refusal := api.Errorf(api.ConfigInvalid, "member_config: %q is not a member-specific key of the %s %q", v.Key, kindText(v.Entity), v.Name)
	if now, isCommon := row.Config[v.Key]; isCommon {
		return refusal.WithHint("remove it; it is a cluster-wide key: %s", now)
	}
	var own []string
	if d, ok := driverOf(row.Kind).(sharedDriver); ok {
		own = d.ownKeys(row.Type)
	}
	return refusal.WithHint("%s", fmt.Sprintf("the member-specific keys are: %s", strings.Join(own, ", ")))
}

func listed(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}
