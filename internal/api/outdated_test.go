package api

import (
	"slices"
	"testing"
)

func TestMembershipRoutesExist(t *testing.T) {
	for _, call := range membershipRoutes {
		if !slices.ContainsFunc(Routes(), func(r Route) bool { return r.Method+" "+r.Path == call }) {
			t.Errorf("no route is %s", call)
		}
	}
}
