package runtime

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestForbiddenSystemCallsFail(t *testing.T) {
	const makeDirectory = "mkdir /tmp/x; echo $?; unshare -U true; echo $?"
	for name, c := range map[string]struct {
		calls Syscalls
		want  string
	}{
		"the usual ones":     {Syscalls{}, "0\n0\n"},
		"one more":           {Syscalls{Deny: "mkdir errno 1\nmkdirat errno 1"}, "1\n0\n"},
		"none":               {Syscalls{Unusual: true}, "0\n0\n"},
		"those of a profile": {Syscalls{Profile: "2\ndenylist\n[all]\nunshare errno 1\n"}, "0\n1\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r, s := newContainer(t)
			s.Syscalls = c.calls
			start(t, r, s)
			if stdout, stderr, _ := run(t, r, s, shell(makeDirectory)); stdout != c.want {
				t.Errorf("%q %q, expected %q", stdout, stderr, c.want)
			}
		})
	}
}

func TestSystemCallThatCannotBeForbiddenIsRefused(t *testing.T) {
	r, s := newContainer(t)
	s.Syscalls.Deny = "mkdri errno 1"
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "cannot deny the system call mkdri") {
		t.Error(err)
	}
	s.Syscalls = Syscalls{Allow: "read"}
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "security.syscalls.allow may lack") {
		t.Error(err)
	}
	s.Syscalls = Syscalls{Profile: "x"}
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "Invalid version") {
		t.Error(err)
	}
}

// The kernel ignores the mode of an open that creates nothing, so a program may pass any value.
func TestSetuidRulesIgnoreTheModeOfAnOpenThatCreatesNothing(t *testing.T) {
	for rule := range strings.Lines(setuidCalls()) {
		if call, _, _ := strings.Cut(rule, " "); (call == "open" || call == "openat") && strings.Count(rule, "[") != 2 {
			t.Errorf("the rule has no condition on the flags: %s", rule)
		}
	}
}

func TestEveryContainerThatDeniesSetuidFilesIsKeptFromOverlays(t *testing.T) {
	const seccomp, appArmor, refusal = "seccomp", "AppArmor", "refusal"
	for _, c := range []struct {
		program, raw string
		hasAppArmor  bool
		want         string
	}{
		{"busybox", "", true, appArmor},
		{"busybox", "", false, seccomp},
		{"busybox", "lxc.apparmor.profile=unconfined", true, seccomp},
		{"systemd", "lxc.apparmor.profile=generated", true, appArmor},
		{"systemd", "", false, refusal},
		{"openrc", "", false, refusal},
	} {
		s := Spec{Root: t.TempDir(), Raw: c.raw, Syscalls: Syscalls{NoSetuid: true}}
		sbin := s.Root + "/sbin/"
		if err := errors.Join(os.Mkdir(sbin, 0o755), os.WriteFile(sbin+c.program, nil, 0o755), os.Symlink(c.program, sbin+"init")); err != nil {
			t.Fatal(err)
		}
		got := appArmor
		if err := s.denyOverlays(c.hasAppArmor); err != nil {
			got = refusal
		} else if strings.Contains(s.Syscalls.profile(), mountWithOptions) {
			got = seccomp
		}
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// A holder or the target of a move must know that before it has the files.
func TestDistributionWithoutAppArmorIsRefusedByItsName(t *testing.T) {
	for distribution, isRefused := range map[string]bool{"Debian": true, "BusyBox": false, "": false} {
		s := Spec{Distribution: distribution, Raw: "lxc.apparmor.profile=unconfined", Syscalls: Syscalls{NoSetuid: true}}
		if err := s.check(hierarchies{}); (err != nil && strings.Contains(err.Error(), "Without AppArmor")) != isRefused {
			t.Errorf("%q: %v", distribution, err)
		}
	}
}
