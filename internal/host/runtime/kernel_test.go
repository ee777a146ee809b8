package runtime

import (
	"os"
	"strings"
	"testing"
)

func TestContainerHasItsOwnSettingsOfTheKernel(t *testing.T) {
	r, s := newContainer(t)
	s.Kernel = Kernel{
		Limits:      map[string]string{"nofile": "100:200", "core": "unlimited"},
		Settings:    map[string]string{"net.ipv4.ip_forward": "1", "kernel.shmmax": "12345"},
		OOMPriority: 500,
	}
	start(t, r, s)
	stdout, stderr, _ := run(t, r, s, shell("ulimit -n; ulimit -Hn; cat /proc/1/oom_score_adj /proc/sys/net/ipv4/ip_forward /proc/sys/kernel/shmmax"))
	if want := "100\n200\n500\n1\n12345\n"; stdout != want {
		t.Errorf("it has %q, expected %q: %s", stdout, want, stderr)
	}
	// What is the host's stays so.
	if stdout, _, code := run(t, r, s, shell("cat /proc/sys/vm/overcommit_memory > /proc/sys/vm/overcommit_memory")); code == 0 {
		t.Errorf("it could write to a setting of the host: %s", stdout)
	}
}

func TestStartSaysWhichSettingOfTheKernelCannotBeHad(t *testing.T) {
	for want, kernel := range map[string]Kernel{
		`unknown kernel limit "nofiles"`: {Limits: map[string]string{"nofiles": "1"}},
		`line break`:                     {Limits: map[string]string{"nofile": "1\nlxc.hook.start = /x"}},
		`"a = 1\nlxc.x"`:                 {Settings: map[string]string{"a = 1\nlxc.x": "1"}},
	} {
		s := Spec{Hostname: "c1", Root: "/r", IDs: IDs{{Users: true, Groups: true, Outside: 1, Size: 1}}, Kernel: kernel}
		if _, err := s.config("/c", hierarchies{}, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, expected %s", kernel, err, want)
		}
	}
	r, s := newContainer(t)
	s.Kernel.Settings = map[string]string{"net.core.nosuch": "1"}
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "net.core.nosuch") {
		t.Errorf("a setting that is not there: %v", err)
	}
}

func TestRulesForAppArmorNeedIt(t *testing.T) {
	if b, _ := os.ReadFile("/sys/module/apparmor/parameters/enabled"); strings.HasPrefix(string(b), "Y") {
		t.Skip("this machine has AppArmor")
	}
	s := Spec{Hostname: "c1", Root: "/r", IDs: IDs{{Users: true, Groups: true, Outside: 1, Size: 1}}, AppArmor: "deny /x r,"}
	if _, err := s.config("/c", hierarchies{}, nil); err == nil || !strings.Contains(err.Error(), "requires AppArmor") {
		t.Error(err)
	}
}
