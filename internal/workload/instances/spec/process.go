package spec

import (
	"encoding/base64"
	"fmt"
	"strings"

	"incusd/internal/host/runtime"
)

// kernel parses the rlimits, sysctls and OOM priority.
func kernel(config map[string]string) (runtime.Kernel, error) {
	k := runtime.Kernel{Limits: withPrefix(config, "limits.kernel."), Settings: withPrefix(config, "linux.sysctl.")}
	var priority int64
	err := parseKey(config, "limits.memory.oom_priority", parseInt, &priority)
	k.OOMPriority = int(priority)
	return k, err
}

// credentials returns the systemd credentials. Binary ones are stored as base64.
func credentials(config map[string]string) (map[string][]byte, error) {
	all := map[string][]byte{}
	for name, value := range withPrefix(config, "systemd.credential.") {
		all[name] = []byte(value)
	}
	for name, value := range withPrefix(config, "systemd.credential-binary.") {
		var err error
		if all[name], err = base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "=\r\n")); err != nil {
			return nil, fmt.Errorf("systemd.credential-binary.%s: %w", name, err)
		}
	}
	return all, nil
}
