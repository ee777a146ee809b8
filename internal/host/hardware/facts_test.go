package hardware

import "testing"

func TestOSReleaseAndLoads(t *testing.T) {
	name, version := parseOSRelease([]byte("PRETTY_NAME=\"Debian\"\nNAME=\"Debian GNU/Linux\"\nVERSION_ID=12\n"))
	if name != "Debian GNU/Linux" || version != "12" {
		t.Errorf("got %q %q", name, version)
	}
	if loads, err := parseLoads([]byte("4.42 3.03 1.58 2/187 4711\n")); err != nil || loads[0] != 4.42 || loads[2] != 1.58 {
		t.Errorf("got %v, %v", loads, err)
	}
	if _, err := parseLoads([]byte("4.42")); err == nil {
		t.Error("half a file was read")
	}
	facts, err := ReadFacts()
	if err != nil || facts.Hostname == "" || facts.KernelVersion == "" {
		t.Errorf("got %+v, %v", facts, err)
	}
}
