package hardware

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"incusd/api"
)

const cpuDir = "sys/devices/system/cpu"

func (r reader) cpu() (api.ResourcesCPU, error) {
	out := api.ResourcesCPU{Architecture: Architecture(), Sockets: []api.ResourcesCPUSocket{}}
	proc, err := r.proc()
	if err != nil {
		return out, err
	}
	infos, err := proc.CPUInfo()
	if err != nil {
		return out, err
	}
	names := r.list(cpuDir)
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }) // cpu2 before cpu10
	isolated := parseCPUList(r.text(cpuDir, "isolated"))
	sockets := map[uint64]*api.ResourcesCPUSocket{}
	for _, name := range names {
		id, err := strconv.ParseUint(strings.TrimPrefix(name, "cpu"), 10, 32)
		if err != nil || !strings.HasPrefix(name, "cpu") {
			continue
		}
		number := r.number(cpuDir, name, "topology", "physical_package_id")
		socket, ok := sockets[number]
		if !ok {
			socket = r.socket(name, number, infos)
			sockets[number] = socket
		}
		addThread(socket, r.number(cpuDir, name, "topology", "core_id"), r.number(cpuDir, name, "topology", "die_id"), api.ResourcesCPUThread{
			ID: int64(id), NUMANode: r.node(cpuDir, name), Online: r.text(cpuDir, name, "online") != "0", Isolated: isolated[id],
		})
		out.Total++
	}
	for _, socket := range sockets {
		out.Sockets = append(out.Sockets, *socket)
	}
	slices.SortFunc(out.Sockets, func(a, b api.ResourcesCPUSocket) int { return int(a.Socket) - int(b.Socket) })
	return out, nil
}

// parseCPUList reads a list such as "0-2,5".
func parseCPUList(text string) map[uint64]bool {
	out := map[uint64]bool{}
	for part := range strings.SplitSeq(text, ",") {
		first, last, isRange := strings.Cut(strings.TrimSpace(part), "-")
		from, err := strconv.ParseUint(first, 10, 16)
		if err != nil {
			continue
		}
		to := from
		if isRange {
			if to, err = strconv.ParseUint(last, 10, 16); err != nil {
				continue
			}
		}
		for n := from; n <= to; n++ {
			out[n] = true
		}
	}
	return out
}

// node returns the NUMA node in the directory of a CPU.
func (r reader) node(parts ...string) uint64 {
	for _, name := range r.list(parts...) {
		if n, err := strconv.ParseUint(strings.TrimPrefix(name, "node"), 10, 32); err == nil && strings.HasPrefix(name, "node") {
			return n
		}
	}
	return 0
}

func (r reader) socket(cpu string, number uint64, infos []procfs.CPUInfo) *api.ResourcesCPUSocket {
	s := &api.ResourcesCPUSocket{
		Socket: number, Cores: []api.ResourcesCPUCore{},
		FrequencyMinimum: r.number(cpuDir, cpu, "cpufreq", "cpuinfo_min_freq") / 1000,
		FrequencyTurbo:   r.number(cpuDir, cpu, "cpufreq", "cpuinfo_max_freq") / 1000,
	}
	for _, info := range infos {
		if info.PhysicalID == strconv.FormatUint(number, 10) || info.PhysicalID == "" {
			s.Name = info.ModelName
			s.Vendor = info.VendorID
			s.Frequency = uint64(info.CPUMHz)
			break
		}
	}
	for _, name := range r.list(cpuDir, cpu, "cache") {
		if !strings.HasPrefix(name, "index") {
			continue
		}
		kib, _ := strconv.ParseUint(strings.TrimSuffix(r.text(cpuDir, cpu, "cache", name, "size"), "K"), 10, 64)
		s.Cache = append(s.Cache, api.ResourcesCPUCache{
			Level: r.number(cpuDir, cpu, "cache", name, "level"), Type: r.text(cpuDir, cpu, "cache", name, "type"), Size: kib << 10,
		})
	}
	return s
}

func addThread(s *api.ResourcesCPUSocket, core, die uint64, thread api.ResourcesCPUThread) {
	for i := range s.Cores {
		if s.Cores[i].Core == core && s.Cores[i].Die == die {
			thread.Thread = uint64(len(s.Cores[i].Threads))
			s.Cores[i].Threads = append(s.Cores[i].Threads, thread)
			return
		}
	}
	s.Cores = append(s.Cores, api.ResourcesCPUCore{Core: core, Die: die, Threads: []api.ResourcesCPUThread{thread}})
}
