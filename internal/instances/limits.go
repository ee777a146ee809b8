package instances

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/runtime"
	"incusd/internal/schema"
)

// rejectUnsupported refuses a container that would run without a protection that its configuration promises.
func rejectUnsupported(config map[string]string) error {
	if key := schema.BlockingKey(config); key != "" {
		return api.Errorf(api.NotImplemented, "This version does not keep to %s yet, so it does not start instances that have it", key).
			WithHint("unset it on the instance or its profile")
	}
	return nil
}

// limits reads the limits of an instance.
func limits(config map[string]string) (runtime.Limits, error) {
	var l runtime.Limits
	err := errors.Join(
		memory(&l, config),
		read(config, "limits.processes", positive, &l.Processes),
		shares(&l, config["limits.cpu.allowance"], config["limits.cpu.priority"]),
	)
	if weight := config["limits.disk.priority"]; weight != "" {
		err = errors.Join(err, read(config, "limits.disk.priority", whole, &l.DiskWeight))
		l.DiskWeight = max(l.DiskWeight*100, 10)
	}
	l.CPUNodes = config["limits.cpu.nodes"]
	if n, notNumber := whole(config["limits.cpu"]); notNumber == nil {
		l.CPUCount = n
	} else {
		l.CPUs = config["limits.cpu"]
	}
	return l, err
}

func whole(value string) (int64, error) { return strconv.ParseInt(value, 10, 64) }

func positive(value string) (int64, error) {
	n, err := whole(value)
	if err == nil && n < 1 {
		err = fmt.Errorf("%s is less than 1", value)
	}
	return n, err
}

// read reads a key that is set. The schema has checked its value, unless a former version has stored it.
func read(config map[string]string, key string, parse func(string) (int64, error), to *int64) (err error) {
	if value := config[key]; value != "" {
		if *to, err = parse(value); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

// memory reads the limits of memory, of swap, and of huge pages.
func memory(l *runtime.Limits, config map[string]string) error {
	l.SoftMemory = config["limits.memory.enforce"] == "soft"
	all := []error{read(config, "limits.memory", func(value string) (int64, error) {
		percent, ok := strings.CutSuffix(value, "%")
		if !ok {
			return api.ParseSize(value)
		}
		n, err := whole(percent)
		return runtime.Memory() / 100 * n, err
	}, &l.Memory)}
	// A container may use the machine's swap, unless it is told not to or how much.
	if allowed, isBool := api.ParseBool(config["limits.memory.swap"]); isBool && !allowed {
		l.Swap = -1
	} else if !isBool {
		all = append(all, read(config, "limits.memory.swap", sizeOrNone, &l.Swap))
	}
	for i, size := range runtime.HugePageSizes {
		all = append(all, read(config, "limits.hugepages."+size, sizeOrNone, &l.HugePages[i]))
	}
	return errors.Join(all...)
}

// sizeOrNone reads a size, and -1 for 0: 0 would be no limit.
func sizeOrNone(value string) (int64, error) {
	n, err := api.ParseSize(value)
	if err == nil && n == 0 {
		n = -1
	}
	return n, err
}

// shares reads how much of the processors an instance gets: a weight where they are in demand ("50%", less the lower the
// priority is), or a time of each period ("25ms/100ms").
func shares(l *runtime.Limits, allowance, priority string) error {
	if allowance == "" && priority == "" {
		return nil
	}
	weight := int64(100)
	if percent, ok := strings.CutSuffix(allowance, "%"); ok {
		n, err := strconv.ParseInt(percent, 10, 64)
		if err != nil {
			return err
		}
		weight = n
	} else if allowance != "" {
		quota, period, _ := strings.Cut(allowance, "/")
		q, errQuota := time.ParseDuration(quota)
		p, errPeriod := time.ParseDuration(period)
		if err := errors.Join(errQuota, errPeriod); err != nil {
			return err
		}
		l.CPUQuota, l.CPUPeriod = q.Microseconds(), p.Microseconds()
	}
	if priority != "" {
		n, err := strconv.ParseInt(priority, 10, 64)
		if err != nil {
			return err
		}
		weight -= 10 - n
	}
	l.CPUWeight = max(weight, 1)
	return nil
}

// kernel reads what holds for each process of an instance, and the settings of its part of the kernel.
func kernel(config map[string]string) (runtime.Kernel, error) {
	k := runtime.Kernel{Limits: below(config, "limits.kernel."), Settings: below(config, "linux.sysctl.")}
	var priority int64
	err := read(config, "limits.memory.oom_priority", whole, &priority)
	k.OOMPriority = int(priority)
	return k, err
}

// credentials are those that the services of an instance find. Binary ones are stored as base64.
func credentials(config map[string]string) (map[string][]byte, error) {
	all := map[string][]byte{}
	for name, value := range below(config, "systemd.credential.") {
		all[name] = []byte(value)
	}
	for name, value := range below(config, "systemd.credential-binary.") {
		var err error
		if all[name], err = base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "=\r\n")); err != nil {
			return nil, fmt.Errorf("systemd.credential-binary.%s: %w", name, err)
		}
	}
	return all, nil
}

// below returns the keys that begin with a prefix, without it.
func below(config map[string]string, prefix string) map[string]string {
	out := map[string]string{}
	for key, value := range config {
		if name, ok := strings.CutPrefix(key, prefix); ok {
			out[name] = value
		}
	}
	return out
}
