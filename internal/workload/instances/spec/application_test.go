package spec

import (
	"fmt"
	"strings"
	"testing"

	"incusd/internal/config/application"
	"incusd/internal/host/network"
)

func TestAddressingOfAnApplication(t *testing.T) {
	options := func(text string) (all map[string]string) {
		for pair := range strings.FieldsSeq(text) {
			if all == nil {
				all = map[string]string{}
			}
			key, value, _ := strings.Cut(pair, "=")
			all[key] = value
		}
		return all
	}
	const v4 = "ipv4.address=10.0.0.1/24 "
	for _, c := range []struct {
		device, bridge string
		host           network.Host
		want           string // addresses, routes, name servers, search domains, DHCP, NoGateway, NoAutoconf
	}{
		{"", v4 + "ipv6.address=fd00::1/64", network.Host{IPv4: "10.0.0.5", IPv6: "fd00::5"},
			"{[10.0.0.5/24 fd00::5/64] [{0.0.0.0/0 10.0.0.1} {::/0 fd00::1}] [10.0.0.1 fd00::1] [incus] false false true}"},
		{"", v4 + "ipv4.dhcp.gateway=none ipv4.dhcp.routes=10.1.0.0/16,10.0.0.9 dns.nameservers=10.0.0.53 dns.search=a,b",
			network.Host{IPv4: "10.0.0.5"}, "{[10.0.0.5/24] [{10.1.0.0/16 10.0.0.9}] [10.0.0.53] [a b] false false false}"},
		{"ipv4.address=10.0.0.7/25 ipv4.gateway=10.0.0.2", v4 + "dns.mode=none", network.Host{IPv4: "10.0.0.7"},
			"{[10.0.0.7/25] [{0.0.0.0/0 10.0.0.2}] [10.0.0.1] [] false false false}"},
		{"", v4, network.Host{Overlay: true}, "{[] [] [] [incus] false false false}"}, // hot-plugged, and not allocated yet
		{"", v4 + "ipv4.dhcp=false", network.Host{}, "{[] [] [] [incus] true false false}"},
		{"nictype=macvlan ipv4.gateway=none", "", network.Host{}, "{[] [] [] [] true true false}"},
		{"nictype=macvlan ipv4.address=192.0.2.5/24 ipv6.address=none", "", network.Host{}, "{[192.0.2.5/24] [] [] [] false false true}"},
		{"nictype=p2p", "", network.Host{}, "{[] [] [] [] false false false}"},
	} {
		if got := fmt.Sprint(addressing(options(c.device), options(c.bridge), c.host)); got != c.want {
			t.Errorf("NIC %q on %q:\n got %s\nwant %s", c.device, c.bridge, got, c.want)
		}
	}
}

func TestLegacyContainerKeepsTERMWithANewImage(t *testing.T) {
	for _, tt := range []struct{ defaults, variable, want string }{{"", "A=b", "xterm"}, {"", "TERM=dumb", "dumb"}, {"docker", "A=b", ""}} {
		image := application.Config{Args: []string{"app"}, Env: []string{tt.variable}, CommandIndex: new(0)}
		app, err := Application(image, map[string]string{application.DefaultsKey: tt.defaults})
		if err != nil || app.Environment["TERM"] != tt.want {
			t.Errorf("%+v: %+v, %v", tt, app, err)
		}
	}
}

func TestOnlyContainersOfIncusHaveCopiedVariables(t *testing.T) {
	for _, tt := range []struct {
		keys         string
		commandIndex *int
		want         bool
	}{
		{"PATH HOME TERM DATA", nil, true}, {"HOME TERM DATA", nil, true},
		{"DATA", nil, false}, {"TERM DATA", nil, false}, {"PATH HOME TERM DATA", new(0), false},
	} {
		config := map[string]string{}
		for name := range strings.FieldsSeq(tt.keys) {
			config["environment."+name] = "x"
		}
		image := application.Config{Env: []string{"PATH=x", "HOME=x", "TERM=x", "DATA=x"}, CommandIndex: tt.commandIndex}
		if got := hasCopiedVariables(config, image); got != tt.want {
			t.Errorf("%+v: %t", tt, got)
		}
	}
}
