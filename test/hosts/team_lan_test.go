package hosts

import (
	"testing"

	"incusd/api"
)

func TestTeamACLFollowsTheLAN(t *testing.T) {
	h := withContainers(t)
	outside := h.outside()
	outside.sh("ip address add 203.0.113.1/24 dev hub; ip address add 198.51.100.1/24 dev hub", "")
	h.sh(`ip route add default via 192.0.2.1; incus network set br0 ipv4.nat=true security.isolated=true
		incus network acl create current; incus network acl rule add current egress action=allow destination=@internet
		incus network acl create former
		incus network acl rule add former egress action=allow destination=193.0.0.0-223.0.0.0 "description=`+
		api.TeamInternetRule+`"
		incus launch tiny a -n br0 -d eth0,security.acls=current
		incus launch tiny b -n br0 -d eth0,security.acls=former`, "")
	teams := []webServer{h.serveWeb("a"), h.serveWeb("b")}
	for _, team := range teams {
		h.await(team.enter+reach("203.0.113.1"), "^outside ")
		h.sh(team.enter+reach("192.0.2.1"), "refused")
	}
	h.sh("ip address add 203.0.113.2/24 dev eth0", "")
	for _, team := range teams {
		h.await(team.enter+reach("203.0.113.1"), "refused")
		h.sh(team.enter+reach("198.51.100.1"), "^outside ")
	}
}
