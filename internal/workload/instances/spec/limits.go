package spec

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/host/runtime"
)

// limits parses the resource limits of an expanded configuration.
func limits(config map[string]string) (runtime.Limits, error) {
	var l runtime.Limits
	err := errors.Join(
		memoryLimits(&l, config),
		parseKey(config, "limits.processes", parsePositive, &l.Processes),
		cpuShares(&l, config["limits.cpu.allowance"], config["limits.cpu.priority"]),
	)
	if weight := config["limits.disk.priority"]; weight != "" {
		err = errors.Join(err, parseKey(config, "limits.disk.priority", parseInt, &l.DiskWeight))
		l.DiskWeight = max(l.DiskWeight*100, 10)
	}
	l.CPUNodes = config["limits.cpu.nodes"]
	if n, notNumber := parseInt(config["limits.cpu"]); notNumber == nil {
		l.CPUCount = n
	} else {
		l.CPUs = config["limits.cpu"]
	}
	return l, err
}

// memoryLimits parses the memory, swap and huge page limits.
func memoryLimits(l *runtime.Limits, config map[string]string) error {
	l.SoftMemory = config["limits.memory.enforce"] == "soft"
	all := []error{parseKey(config, "limits.memory", func(value string) (int64, error) {
		percent, ok := strings.CutSuffix(value, "%")
		if !ok {
			return api.ParseSize(value)
		}
		n, err := parseInt(percent)
		return runtime.Memory() / 100 * n, err
	}, &l.Memory)}
	// Swap is unlimited unless the key disables it or gives a size.
	if allowed, isBool := api.ParseBool(config["limits.memory.swap"]); isBool && !allowed {
		l.Swap = -1
	} else if !isBool {
		all = append(all, parseKey(config, "limits.memory.swap", parseSizeOrNone, &l.Swap))
	}
	for i, size := range runtime.HugePageSizes {
		all = append(all, parseKey(config, "limits.hugepages."+size, parseSizeOrNone, &l.HugePages[i]))
	}
	return errors.Join(all...)
}

// swapsByDefault reports whether a container can exceed a hard memory limit by swapping, without having asked for it.
func swapsByDefault(config map[string]string, l runtime.Limits) bool {
	return l.Memory > 0 && !l.SoftMemory && config["limits.memory.swap"] == ""
}

// cpuShares parses the CPU allowance: a weight ("50%", reduced for a lower priority), or a quota per period
// ("25ms/100ms").
func cpuShares(l *runtime.Limits, allowance, priority string) error {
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
