package aclrule

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// ruleOf returns an enabled rule that allows, changed by FIELD=VALUE words.
func ruleOf(words string) api.NetworkACLRule {
	r := api.NetworkACLRule{Action: Allow, State: "enabled"}
	fields := map[string]*string{
		"action": &r.Action, "state": &r.State, "src": &r.Source, "dst": &r.Destination, "proto": &r.Protocol,
		"sport": &r.SourcePort, "dport": &r.DestinationPort, "type": &r.ICMPType, "code": &r.ICMPCode,
	}
	for _, word := range strings.Fields(words) {
		field, value, _ := strings.Cut(word, "=")
		*fields[field] = value
	}
	return r
}

func TestRuleIsParsedIntoItsParts(t *testing.T) {
	text := ruleOf("action=drop state=logged proto=tcp dport=80,90-91 dst=$a,$b")
	text.Source = "10.0.0.9/23, fd00::1-fd00::3 ,web,$office,#internal,192.0.2.1"
	r, err := Parse(Ingress, text)
	const want = "{drop false true tcp {[10.0.0.0-10.0.1.255 fd00::1-fd00::3 192.0.2.1] [office] [web] true false false} " +
		"{[] [a b] [] false false false}  80,90-91 -1 -1}"
	if got := fmt.Sprint(r); err != nil || got != want || r.Terms() != 8 {
		t.Errorf("got %s with %d terms, %v", got, r.Terms(), err)
	}
	r, err = Parse(Egress, ruleOf("proto=icmp6 type=0 dst=@external"))
	if err != nil || r.ICMPType != 0 || r.ICMPCode != AnyICMP || !r.Source.IsAny() || r.Destination.IsAny() {
		t.Errorf("got %v, %v", r, err)
	}
}

func TestInvalidRuleIsRefused(t *testing.T) {
	for words, want := range map[string]string{
		"action=accept":                "Action must be one of",
		"action=allow-stateless":       "not supported",
		"state=":                       "State must be one of",
		"src=10.0.0.1,":                `Invalid Source: Invalid subject ""`,
		"src=10.0.0.2-10.0.0.1":        "Invalid subject",
		"src=10.0.0.1-fd00::1":         "Invalid subject",
		"src=fe80::1%eth0":             "Invalid subject",
		"src=::ffff:10.0.0.1":          "Invalid subject",
		"src=::ffff:10.0.0.0/120":      "Invalid subject",
		"src=$":                        "Invalid subject",
		"src=$a}":                      "Invalid subject",
		"src=@net/peer":                "peers are not supported",
		"dst=web":                      `Named subjects not allowed in "Destination" for "ingress" rules`,
		"dst=@internal":                "Named subjects not allowed",
		"src=10.0.0.1,::1 dst=::2":     "Conflicting IP family",
		"proto=sctp":                   "Protocol must be one of",
		"dport=80":                     "Destination port cannot be used without specifying protocol",
		"proto=udp code=1":             "ICMP code cannot be used with non-ICMP protocol",
		"proto=icmp4 sport=1":          `Source port cannot be used with "icmp4" protocol`,
		"proto=icmp4 dst=::1":          "Cannot use IPv6 destination addresses",
		"proto=icmp6 src=10.0.0.1":     "Cannot use IPv4 source addresses",
		"proto=icmp4 code=256":         "Invalid ICMP code",
		"proto=icmp6 type=-1":          "Invalid ICMP type",
		"proto=tcp sport=65536":        "Invalid Source port",
		"proto=tcp dport=1,2-1,100000": "Invalid Destination port",
	} {
		if _, err := Parse(Ingress, ruleOf(words)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", words, err, want)
		}
	}
}

// An accepted rule has nothing but harmless text, and never matches more than its fields say.
func FuzzParse(f *testing.F) {
	f.Add("10.0.0.0/8,$a,web,@internal", "fd00::1-fd00::2", "tcp", "80, 90-91", "")
	f.Add("::/0", "", "icmp6", "", "128")
	name := regexp.MustCompile(`^[A-Za-z0-9-]{1,63}$`)
	f.Fuzz(func(t *testing.T, source, destination, protocol, ports, icmp string) {
		text := api.NetworkACLRule{
			Action: Allow, State: "enabled", Source: source, Destination: destination, Protocol: protocol, SourcePort: ports, ICMPType: icmp,
		}
		r, err := Parse(Ingress, text)
		if err != nil {
			return
		}
		text = text.Normalized()
		if again, err := Parse(Ingress, text); err != nil || !reflect.DeepEqual(r, again) {
			t.Fatalf("the stored form is %v, %v; want %v", again, err, r)
		}
		if r.Source.IsAny() != (text.Source == "") || r.Destination.IsAny() != (text.Destination == "") ||
			(len(r.SourcePorts) == 0) != (text.SourcePort == "") || (r.ICMPType == AnyICMP) != (text.ICMPType == "") {
			t.Fatalf("%+v is parsed as %v", text, r)
		}
		for _, n := range slices.Concat(r.Source.Sets, r.Source.ACLs, r.Destination.Sets) {
			if !name.MatchString(n) {
				t.Fatalf("the name %q is accepted", n)
			}
		}
		for _, a := range slices.Concat(r.Source.Ranges, r.Destination.Ranges) {
			if again, ok := ParseRange(a.String()); (!ok || again != a) && !a.Last.Is4In6() {
				t.Fatalf("%v reads back as %v", a, again)
			}
		}
	})
}
