package schema

import (
	"strings"
	"testing"
)

func TestHealthKeysAcceptOnlyAddressesThatNeedNoResolver(t *testing.T) {
	for setting, valid := range map[string]bool{
		"tcp=5432": true, "tcp=localhost:1": true, "tcp=192.0.2.7:80": true, "tcp=[::1]:80": true,
		"tcp=0": false, "tcp=65536": false, "tcp=db:80": false, "tcp=:80": false, "tcp=[fe80::1%eth0]:80": false, "tcp=192.0.2.7": false,
		"http=http://localhost": true, "http=https://[::1]:8443/a?b=c": true,
		"http=localhost:80": false, "http=http://example.org/": false, "http=http://u:p@localhost/": false, "http=file:///etc/passwd": false,
		"interval=1s": true, "interval=999ms": false, "interval=30": false, "timeout=25h": false, "start_period=0s": true,
		"retries=0": false, "action=failover": false,
	} {
		key, value, _ := strings.Cut(setting, "=")
		if err := CheckInstance(nil, map[string]string{"healthcheck." + key: value}); (err == nil) != valid {
			t.Errorf("%s: %v", setting, err)
		}
	}
}

func FuzzHealthTargetsHaveValidAddresses(f *testing.F) {
	f.Add("[::1]:80")
	f.Add("http://localhost:8080/health")
	f.Fuzz(func(t *testing.T, value string) {
		addresses, err := ParseHealthAddress(value)
		if err == nil && (len(addresses) == 0 || !addresses[0].IsValid() || addresses[0].Port() == 0) {
			t.Errorf("%q is %v", value, addresses)
		}
		if u, err := ParseHealthURL(value); err == nil && (u.Hostname() == "" || u.User != nil) {
			t.Errorf("%q is %v", value, u)
		}
	})
}
