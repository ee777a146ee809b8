package proxyaddr

import "testing"

func FuzzParseAddress(f *testing.F) {
	for _, text := range []string{"tcp:[::1]:80,90-99", "udp::53", "unix:@x", "unix:/run/x", "tcp:[::ffff:1.2.3.4]:1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		a, err := Parse(text)
		if err != nil || a.Ports.Count() > 1000 {
			return
		}
		for _, endpoint := range a.Endpoints() {
			if again, err := Parse(a.Network + ":" + endpoint); err != nil || again.IP != a.IP || again.Path != a.Path {
				t.Errorf("%q has the endpoint %q: %+v, error %v", text, endpoint, again, err)
			}
		}
	})
}
