package project

import (
	"incusd/api"
)

// internetSubject needs the store format 6.
const internetSubject = "@internet"

// teamACL returns the ACL of a team's network. It allows the internet instead of rejecting the other addresses, because a reject
// rule would override the exceptions that an administrator adds, and would cover the network's own subnet.
func teamACL(project string) api.NetworkACLPut {
	allow := func(destination, description string) api.NetworkACLRule {
		return api.NetworkACLRule{Action: "allow", State: "enabled", Destination: destination, Description: description}
	}
	return api.NetworkACLPut{
		Description: teamDescription(project),
		Ingress:     []api.NetworkACLRule{allow("", "Neighbors, hosts and published ports")},
		Egress: []api.NetworkACLRule{
			allow("@internal", "Neighbors"),
			allow(internetSubject, api.TeamInternetRule),
		},
	}
}
