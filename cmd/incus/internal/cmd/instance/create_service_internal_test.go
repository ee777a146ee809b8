package instance

import (
	"path"
	"strings"
	"testing"

	"incusd/api"
)

func FuzzServiceFlags(f *testing.F) {
	for _, seed := range []string{"data:/data", "fast/data:/a/../b:ro", "/srv:/srv", "80:8080", "[::1]:53-54:53-54/udp", "..:/.."} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if disk, err := parseVolume(text); err == nil && (disk["source"] == "" || !path.IsAbs(disk["path"]) || disk["path"] == "/") {
			t.Errorf("%q gives the disk %v", text, disk)
		}
		p, err := parsePublish(text)
		if err == nil && strings.HasSuffix(text, "/udp") != strings.HasPrefix(p.proxy()["listen"], "udp:") {
			t.Errorf("%q gives the proxy %v", text, p.proxy())
		}
		if err == nil && !p.address.IsValid() {
			t.Errorf("%q gives a proxy without an address: %v", text, p.proxy())
		}
		if name := unusedName(text, map[string]bool{"disk": true}); name == "disk" || api.ValidateName(name) != nil {
			t.Errorf("%q gives the name %q", text, name)
		}
	})
}
