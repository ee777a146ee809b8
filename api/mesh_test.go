package api

import (
	"errors"
	"net"
	"strconv"
	"testing"
)

func TestMeshEndpointIsAnAddressOrANameWithAnOptionalPort(t *testing.T) {
	for endpoint, want := range map[string]string{
		"203.0.113.7": "203.0.113.7:0", "203.0.113.7:51820": "203.0.113.7:51820", "::ffff:203.0.113.7": "203.0.113.7:0",
		"2001:db8::7": "[2001:db8::7]:0", "[2001:db8::7]": "[2001:db8::7]:0", "[2001:DB8::7]:1": "[2001:db8::7]:1",
		"home.example.net": "home.example.net:0", "home.example.net.:8443": "home.example.net.:8443",
		"": "", ":8443": "", "a:": "", "a:0": "", "a:65536": "", "a:+1": "", "a b": "", "a..b": "", "https://a": "", "203.0.113": "",
		"0.0.0.0": "", "169.254.169.254": "", "224.0.0.1": "", "fe80::1%eth0": "",
	} {
		host, port, err := SplitMeshEndpoint(endpoint)
		if got := net.JoinHostPort(host, strconv.Itoa(port)); want == "" && !errors.Is(err, AddressInvalid) || want != "" && got != want {
			t.Errorf("%q: got %s, %v; want %q", endpoint, got, err, want)
		}
	}
}

func FuzzSplitMeshEndpoint(f *testing.F) {
	for _, seed := range []string{"203.0.113.7", "[2001:db8::7]:8443", "home.example.net:1", "[a]"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, endpoint string) {
		host, _, err := SplitMeshEndpoint(endpoint)
		if err != nil {
			return
		}
		if again, port, err := SplitMeshEndpoint(net.JoinHostPort(host, "7")); err != nil || again != host || port != 7 {
			t.Errorf("%q has the host %q, which became %q, %d, %v", endpoint, host, again, port, err)
		}
	})
}
