package schema

import (
	"strings"
	"testing"
)

func TestFreeFormValuesCommandLinesAndCredentialsMayBeSecret(t *testing.T) {
	for key := range strings.FieldsSeq(`environment.A cloud-init.user-data systemd.credential.a systemd.credential-binary.a user.a
		volume.user.a raw.lxc raw.mount.options oci.entrypoint oci.command healthcheck.command healthcheck.http backups.before ping.url
		logging.chat.target.address logging.chat.target.password core.trust_password core.proxy_https acme.eab.hmac
		images.registry.hub.password bgp.peers.a.password volatile.uuid`) {
		if !MayBeSecret(key) {
			t.Errorf("%s is not secret", key)
		}
	}
	for key := range strings.FieldsSeq(`limits.cpu boot.autostart core.remote_token_expiry logging.chat.target.type devices.user size`) {
		if MayBeSecret(key) {
			t.Errorf("%s is secret", key)
		}
	}
}
