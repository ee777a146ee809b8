package instances

import (
	"cmp"
	"maps"
	"math"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// instanceType is a size such as c2-m4-d10. A zero field is not given.
type instanceType struct {
	cpus               float64
	memoryGiB, diskGiB float64
}

func parseInstanceType(text string) (instanceType, error) {
	var t instanceType
	if text == "" {
		return t, nil
	}
	for part := range strings.SplitSeq(text, "-") {
		number := map[string]*float64{"c": &t.cpus, "m": &t.memoryGiB, "d": &t.diskGiB}[part[:min(1, len(part))]]
		if number == nil || len(part) < 2 {
			return t, api.Errorf(api.BadRequest, "Provided instance type doesn't exist: %s", text).
				WithHint("specify the resources: c2-m4-d10 means 2 CPUs, 4 GiB of memory and a 10 GiB disk")
		}
		value, err := strconv.ParseFloat(part[1:], 64)
		if err != nil || !(value > 0) || value > 1<<20 {
			return t, api.Errorf(api.BadRequest, "Bad custom instance type: %s", text).WithHint("%q needs a positive number", part)
		}
		*number = value
	}
	return t, nil
}

// ApplyInstanceType gives a new instance the limits of an instance type, unless it has its own.
func ApplyInstanceType(view *state.View, i *state.Instance, text string) error {
	t, err := parseInstanceType(text)
	if err != nil {
		return err
	}
	config := map[string]string{}
	if whole := math.Ceil(t.cpus); whole > 0 {
		config["limits.cpu"] = strconv.FormatFloat(whole, 'f', -1, 64)
		if share := int(math.Round(t.cpus / whole * 100)); share < 100 {
			config["limits.cpu.allowance"] = strconv.Itoa(max(1, share)) + "%"
		}
	}
	if t.memoryGiB > 0 {
		config["limits.memory"] = strconv.Itoa(max(1, int(t.memoryGiB*1024))) + "MiB"
	}
	for key, value := range config {
		i.Config[key] = cmp.Or(i.Config[key], value)
	}
	if t.diskGiB == 0 {
		return nil
	}
	_, all := view.Expand(i)
	if name, root := state.RootDisk(all); root != nil && i.Devices[name]["size"] == "" {
		i.Devices[name] = maps.Clone(root)
		i.Devices[name]["size"] = strconv.Itoa(max(1, int(t.diskGiB*1024))) + "MiB"
	}
	return nil
}
