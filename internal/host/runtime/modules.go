package runtime

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"strings"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// Modules is a comma-separated list of kernel modules that the host loads for a container.
type Modules string

// ModulesPart names the kernel modules where Change expects the name of a device.
const ModulesPart = "/modules"

// load loads the modules that the kernel lacks. flags are for modprobe.
func (m Modules) load(ctx context.Context, flags ...string) error {
	for _, name := range api.ParseList(string(m)) {
		if strings.ContainsAny(name, "/.") { // modprobe would load a file
			return api.Errorf(api.BadRequest, "Invalid kernel module name %q", name)
		}
		if _, err := os.Stat("/sys/module/" + strings.ReplaceAll(name, "-", "_")); err == nil {
			continue
		}
		if _, messages, err := bounded.Run(exec.CommandContext(ctx, "modprobe", append(flags, "--use-blacklist", "--", name)...)); err != nil {
			return api.Errorf(api.BadRequest, "Failed to load kernel module %q: %.8192s", name, cmp.Or(strings.TrimSpace(messages), err.Error())).
				WithHint("install the module and the kmod package on the host, or remove the module from linux.kernel_modules")
		}
	}
	return nil
}

func (m Modules) device() string { return ModulesPart }

func (m Modules) addTo(s *Spec) { s.Modules = m }

func (m Modules) attach(ctx context.Context, _ *live) error { return m.load(ctx) }

// detach leaves the modules loaded: others may use them.
func (m Modules) detach(context.Context, *live) error { return nil }
