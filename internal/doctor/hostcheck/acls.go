package hostcheck

import (
	"errors"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/network"
)

// ACLs has the state of the host's network ACLs; *network.Manager implements it, and documents the methods.
type ACLs interface {
	ACLProblems() (unresolved []string, err error)
	FilteredBridges() []string
}

func checkACLs(acls ACLs) []api.HostProblem {
	unresolved, err := acls.ACLProblems()
	const disconnected = "network ACLs cannot be enforced, so the NICs that lack their rules are disconnected: "
	switch {
	case errors.Is(err, network.ErrNoBridgeNetfilter):
		return problem(api.SeverityError, findings.ACLUnenforced, disconnected+err.Error(),
			"run `modprobe br_netfilter`; if that fails, boot a kernel that has the module, such as Debian's")
	case err != nil:
		return problem(api.SeverityError, findings.ACLUnenforced, disconnected+err.Error(),
			"install the package nftables, and use Linux 6.1 or later; the daemon retries")
	case len(unresolved) > 0:
		return problem(api.SeverityError, findings.ACLUnenforced, "all traffic of some NICs is dropped: "+unresolved[0],
			"correct the NIC's security.acls, addresses or host_name, or create the missing ACL")
	}
	return nil
}
