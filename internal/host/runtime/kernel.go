package runtime

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Kernel holds a container's resource limits and namespaced sysctls.
type Kernel struct {
	// Limits hold for each process, by the kernel's name without RLIMIT_ and in lower case, such as nofile. A value is
	// SOFT:HARD or one for both; each is a number or unlimited.
	Limits map[string]string
	// Settings are sysctls, such as net.ipv4.ip_forward. Not all of them are namespaced.
	Settings map[string]string
	// OOMPriority is the oom_score_adj of the container's processes, from -1000 to 1000.
	OOMPriority int
}

var (
	kernelLimits = []string{
		"as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime",
		"sigpending", "stack",
	}
	kernelSetting = regexp.MustCompile(`^[A-Za-z0-9_-][A-Za-z0-9_./-]*$`)
)

// kernel adds the lines of k. Names are checked, since they become a part of LXC's keys.
func (c *config) kernel(k Kernel) error {
	for _, name := range slices.Sorted(maps.Keys(k.Limits)) {
		if !slices.Contains(kernelLimits, name) {
			return fmt.Errorf("unknown kernel limit %q; expected one of %s", name, strings.Join(kernelLimits, ", "))
		}
		c.set("prlimit."+name, k.Limits[name])
	}
	for _, name := range slices.Sorted(maps.Keys(k.Settings)) {
		if !kernelSetting.MatchString(name) {
			return fmt.Errorf("%q is not a valid sysctl name", name)
		}
		c.set("sysctl."+name, k.Settings[name])
	}
	if k.OOMPriority != 0 {
		c.set("proc.oom_score_adj", strconv.Itoa(k.OOMPriority))
	}
	return nil
}
