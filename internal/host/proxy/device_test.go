package proxy

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"incusd/api"
)

// options parses space-separated KEY=VALUE pairs. The option connect has a default.
func options(text string) map[string]string {
	all := map[string]string{"connect": "tcp:0.0.0.0:80"}
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		all[key] = value
	}
	return all
}

func device(t *testing.T, text string) Device {
	t.Helper()
	d, err := Parse(options(text))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestParseAppliesOptionsAndDefaults(t *testing.T) {
	plain := device(t, "listen=unix:/run/x")
	want := Device{Listen: plain.Listen, Connect: plain.Connect, Mode: 0o644}
	if !reflect.DeepEqual(plain, want) || plain.Listen.Path != "/run/x" || plain.Connect.Network != "tcp" {
		t.Errorf("the defaults are %+v", plain)
	}
	got := device(t, "listen=unix:/run/x bind=guest proxy_protocol=yes uid=1 gid=2 mode=0600 security.uid=0 security.gid=4")
	want = Device{
		Listen: plain.Listen, Connect: plain.Connect, InInstance: true, ProxyProtocol: true,
		UID: 1, GID: 2, Mode: 0o600, SecurityUID: new(uint32(0)), SecurityGID: new(uint32(4)),
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestParseNamesTheFirstInvalidOption(t *testing.T) {
	for text, option := range map[string]string{
		"listen=sctp:0.0.0.0:80 uid=x":           "listen",
		"listen=unix:/x connect=tcp:":            "connect",
		"listen=unix:/x uid=4294967295":          "uid",
		"listen=unix:/x mode=0999":               "mode",
		"listen=unix:/x security.gid=4294967296": "security.gid",
	} {
		if _, err := Parse(options(text)); !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), `option "`+option+`"`) {
			t.Errorf("%s: got %v, want an error about %s", text, err, option)
		}
	}
}

func TestLoopbackListenerNeedsARelayEvenWithNAT(t *testing.T) {
	for text, want := range map[string]bool{
		"listen=tcp:192.0.2.1:80 nat=true": true,
		"listen=tcp:0.0.0.0:80 nat=true":   true,
		"listen=tcp:127.0.0.1:80 nat=true": false,
		"listen=tcp:192.0.2.1:80":          false,
	} {
		if got := device(t, text).usesRules(); got != want {
			t.Errorf("%s: usesRules is %t", text, got)
		}
	}
}

func TestDevicesConflictOnlyOnACommonHostPort(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want uint16 // 0 for no conflict
	}{
		{"tcp:192.0.2.1:80", "tcp:192.0.2.1:80", 80},
		{"tcp:192.0.2.1:80-90", "tcp:192.0.2.1:70,90", 90},
		{"tcp:192.0.2.1:80", "tcp:192.0.2.1:81", 0},
		{"tcp:192.0.2.1:80", "tcp:192.0.2.2:80", 0},
		{"tcp:192.0.2.1:80", "udp:192.0.2.1:80", 0},
		{"tcp:192.0.2.1:80", "tcp:192.0.2.1:80 bind=instance", 0},
		{"tcp:0.0.0.0:80 nat=true", "tcp:192.0.2.1:80", 80},
		{"tcp:0.0.0.0:80", "tcp:[2001:db8::1]:80", 80}, // the wildcard of a relay covers both IP versions
		{"tcp:0.0.0.0:80 nat=true", "tcp:[2001:db8::1]:80", 0},
		{"unix:/a", "unix:/b", 0},
	} {
		a, b := device(t, "listen="+c.a), device(t, "listen="+c.b)
		for _, pair := range [][2]Device{{a, b}, {b, a}} {
			if port, found := pair[0].CommonPort(pair[1]); port != c.want || found != (c.want != 0) {
				t.Errorf("%s and %s: got %d, %t, want %d", c.a, c.b, port, found, c.want)
			}
		}
	}
}

func TestIDMapTranslatesOnlyItsRanges(t *testing.T) {
	m := idMap{{ContainerID: 0, HostID: 100000, Size: 1000}, {ContainerID: 1000, HostID: 5, Size: 1}}
	for id, want := range map[uint32]int{0: 100000, 999: 100999, 1000: 5} {
		if got, err := m.toHost(id); got != want || err != nil || !m.hasHostID(uint32(want)) {
			t.Errorf("%d: got %d, %v, want %d", id, got, err, want)
		}
	}
	if _, err := m.toHost(1001); err == nil || m.hasHostID(0) || m.hasHostID(101000) {
		t.Error("an ID outside the ranges is mapped")
	}
	if got, err := idMap(nil).toHost(7); got != 7 || err != nil || !idMap(nil).hasHostID(0) {
		t.Errorf("the nil map is not the identity: %d, %v", got, err)
	}
}
