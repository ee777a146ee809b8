package hosts

import (
	"os"
	"testing"

	"incusd/test/internal/servers"
)

//test:long
func TestMemberAndRemoteSurviveARenewalOfAllOtherHosts(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "busybox")
	t.Parallel()
	l := newLab(t)
	l.env = []string{sharedCPUs}
	l.must(os.Chmod(l.dir, 0o711))
	old, away, laptop := l.host("old", "192.0.2.101"), l.host("away", "192.0.2.102"), l.host("laptop", "192.0.2.200")
	laptop.stop()
	old.sh(`incus config set core.https_address=192.0.2.101 cluster.offline_threshold=11; incus cluster enable old
		incus storage create local dir; incus image import --alias tiny `+servers.TinyImage(t), "")
	laptop.incus("remote", "add", "prod", old.sh("incus config trust add -q laptop", ""))
	away.joinLab(old)
	laptop.incus("remote", "add", "second", away.address, "--accept-certificate")
	laptop.incus("list", "second:")
	t.Cleanup(func() {
		if away.daemon == nil {
			away.spawn()
		}
		away.await("incus stop --force web; incus list -f csv -c s", "STOPPED")
	})
	away.sh("incus launch tiny web --storage local --target away; incus exec web -- sh -c ': >/dev/running'", "")
	away.kill()

	fresh := l.host("fresh", "192.0.2.103")
	fresh.joinLab(old)
	laptop.sh("incus list prod:; incus list second:", "")
	fresh.await("incus cluster remove old && echo removed", "removed$")
	old.stop()
	laptop.sh("incus list prod: -f csv -c n; incus remote list -f csv -c nu", "(?m)^web$[^!]*^prod,https://192.0.2.103:8443 https://192.0.2.102:8443$")

	away.spawn() // without a quorum it does not become ready
	away.await("incus profile create p", "offline while the others were replaced")
	laptop.sh("incus profile create second:p", `^Profile p created\nWarning: 192.0.2.102:8443 was skipped: No quorum[^\n]*$`)
	laptop.incus("remote", "set-urls", "second", away.address, fresh.address)
	for range 2 { // the first refusal must not make fresh the remote's own member
		laptop.sh("! incus config set second: core.bgp_routerid=10.0.0.2", `concerns a single member, and "fresh" has answered`)
	}
	fresh.sh("incus cluster rotate-key --yes", "")
	away.await("incus cluster doctor", `member_stranded: .*192.0.2.103.*\n.*incus cluster replace away`)
	fresh.await("incus cluster doctor", `member_refuses: .*\n.*incus cluster replace away`)
	fresh.await("incus cluster list -f csv -c ns", "away,OFFLINE")
	away.sh(joinScript(fresh.sh("incus cluster replace --quiet away", ""), away.address, ""), "")
	fresh.sh("incus exec web -- sh -c 'test -e /dev/running'; incus cluster doctor", "")
}
