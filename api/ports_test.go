package api

import (
	"slices"
	"testing"
)

func TestParsePorts(t *testing.T) {
	ports, err := ParsePorts("443, 80,65534-65535")
	if got := slices.Collect(ports.All()); err != nil || !slices.Equal(got, []uint16{443, 80, 65534, 65535}) {
		t.Errorf("ports %v, error %v", got, err)
	}
	for _, list := range []string{"", "0", "65536", "90-80", "80,", "-80", "1-2-3", "+80", "http"} {
		if _, err := ParsePorts(list); err == nil {
			t.Errorf("%q was accepted", list)
		}
	}
}

func FuzzPorts(f *testing.F) {
	f.Add("80,90-99,95", "1-10,99")
	f.Add("1-65535", "65535")
	f.Add("5,1-3", "4,6")
	f.Fuzz(func(t *testing.T, a, b string) {
		p, errP := ParsePorts(a)
		q, errQ := ParsePorts(b)
		if errP != nil || errQ != nil || p.Count() > 1<<17 {
			return
		}
		if again, err := ParsePorts(p.String()); err != nil || !slices.Equal(again, p) {
			t.Errorf("%v became %v, error %v", p, again, err)
		}
		all := slices.Sorted(p.All())
		if port, found := p.Common(q); found != slices.ContainsFunc(all, q.Contains) || found && !(p.Contains(port) && q.Contains(port)) {
			t.Errorf("%v and %v: common port %d, %t", p, q, port, found)
		}
		if _, found := p.Duplicate(); found != (len(slices.Compact(all)) != p.Count()) {
			t.Errorf("%v: duplicate %t", p, found)
		}
	})
}
