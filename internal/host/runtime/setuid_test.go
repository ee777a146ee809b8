package runtime

import (
	"strings"
	"testing"
)

func TestSystemPathsAreNotHandedOver(t *testing.T) {
	for want, paths := range map[bool]string{
		true:  "/ /etc /etc/ssh /usr/bin /root /root/.ssh /home /tmp /var /var/log /var/lib/incus /run/lock",
		false: "/srv /srv/etc /etcetera /root/app /home/jane/media /opt/app /tmp/data /var/www /var/library",
	} {
		for path := range strings.FieldsSeq(paths) {
			if systemPath.MatchString(path) != want {
				t.Errorf("%s: want %t", path, want)
			}
		}
	}
}
