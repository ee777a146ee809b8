package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// A row is one benchmark, with the project's target for it, if there is one.
type row struct{ name, target string }

// rows lists all benchmarks in the order of the table.
var rows = []row{
	{"disk: 4 KiB append + fsync", ""},
	{"start to first response", "≤ 60 ms"},
	{"bootstrap (incus admin init)", "≤ 70 ms"},
	{"incus cluster add", "≤ 20 ms"},
	{"join, member 2 (incus admin init)", "≤ 150 ms"},
	{"join, member 3", "≤ 150 ms"},
	{"join, last member", "≤ 150 ms"},
	{"ten servers at once (incus cluster form)", ""},
	{"ten servers, one token at a time", ""},
	{"configuration write, leader", "≤ 5 ms"},
	{"configuration write, leader, concurrent", "≥ 1,500/s"},
	{"configuration write, leader, concurrent: CPU per call", ""},
	{"configuration write, follower", "≤ 5 ms"},
	{"configuration write, follower, concurrent", "≥ 1,500/s"},
	{"configuration write, follower, concurrent: CPU per call", ""},
	{"token, leader", "≤ 5 ms"},
	{"token, leader, concurrent", "≥ 1,500/s"},
	{"token, leader, concurrent: CPU per call", ""},
	{"token, follower", "≤ 5 ms"},
	{"token, follower, concurrent", "≥ 1,500/s"},
	{"token, follower, concurrent: CPU per call", ""},
	{"member list, leader", "≤ 0.5 ms"},
	{"member list, leader, concurrent", "≥ 5,000/s"},
	{"member list, leader, concurrent: CPU per call", ""},
	{"member list, follower", "≤ 0.5 ms"},
	{"member list, follower, concurrent", "≥ 5,000/s"},
	{"member list, follower, concurrent: CPU per call", ""},
	{"request beside 1,200 unauthenticated clients", "≤ 1 s"},
	{"failover: leader killed, to the next write", "≤ 1 s"},
	{"failover: leader frozen, to the next write", "≤ 1 s"},
	{"rolling restart of 5, longest gap in writes", "≤ 1 s"},
	{rowUpgradeGap, "≤ 1 s"},
	{rowUpgradeDuration, ""},
	{"restarted member, start to Online", "≤ 0.5 s"},
	{"restarted member, after load", ""},
	{"large configuration: list of projects", ""},
	{"large configuration: list of volumes", ""},
	{"large configuration: one more volume", ""},
	{"large configuration: memory, after 1,000 large changes", "≤ 100 MiB"},
	{"large configuration: start to first response", "≤ 2 s"},
	{rowOverlay, "≤ 1.11 × the next"},
	{rowVXLAN, ""},
	{"new container, from its address to a reply across members", "≤ 200 ms"},
	{"instance with overlay address 100", ""},
	{"instance with overlay address 1000", "≤ 2 × the 100th"},
	{"instance with overlay address 100: CPU of all members", ""},
	{"instance with overlay address 1000: CPU of all members", "≤ 2 × the 100th"},
	{rowJoinWithData, "≤ 10 s"},
	{rowMeshEnabled, "≤ 5 s"},
	{rowMesh, "≤ 1.11 × the next"},
	{rowWireGuard, ""},
	{rowMeshRestarted, "≤ 30 s"},
	{rowMeshMoved, "≤ 30 s"},
	{rowMeshRemoved, "≤ 1 s"},
	{rowNeighborsFiltered, "≤ 1.11 × the next"},
	{rowNeighborsOpen, ""},
	{rowNeighborsFloor, ""},
	{rowMembersFiltered, "≤ 1.11 × the next"},
	{rowMembersOpen, ""},
	{rowMembersFloor, ""},
	{rowAttachACL, ""},
	{rowRuleChange, "≤ 1 s"},
	{rowLaunchInCrowd, ""},
	{rowFirstOfCrowd, ""},
	{rowLastOfCrowd, ""},
	{rowWholeCrowd, ""},
	{"launch, btrfs", "≤ 150 ms"},
	{"launch, dir", "≤ 200 ms"},
	{"launch of 256 MB in 8,000 files, btrfs", "≤ 150 ms"},
	{"launch of 256 MB in 8,000 files, dir", "≤ 1 s"},
	{"start, btrfs", "≤ 120 ms"},
	{"start, dir", "≤ 120 ms"},
	{systemStartRow, ""},
	{applicationStartRow, "≤ 1.5 times the former"},
	{"stop --force, btrfs", "≤ 100 ms"},
	{"stop --force, dir", "≤ 100 ms"},
	{"delete --force, btrfs", ""},
	{"delete --force, dir", ""},
	{"exec true, btrfs", "≤ 45 ms"},
	{"exec true, dir", "≤ 45 ms"},
	{rowClientFloor, ""},
	{rowAttachFloor, ""},
	{rowStartFloor, ""},
	{"list of 20 containers, btrfs", "≤ 50 ms"},
	{"list of 20 containers, dir", "≤ 50 ms"},
	{"30 launches over three members, six at once, btrfs", "≤ 4 s"},
	{"30 launches over three members, six at once, dir", "≤ 4 s"},
	{"memory of the daemon with 20 containers, btrfs", "≤ 45 MiB"},
	{"memory of the daemon with 20 containers, dir", "≤ 45 MiB"},
	{"memory of a container's monitor, btrfs", "≤ 4 MiB"},
	{"memory of a container's monitor, dir", "≤ 4 MiB"},
	{"list of one name among 100", ""},
	{"list of one name among 1000", "as among 100"},
	{"snapshot of a Debian container, btrfs", "ratio ≤ 0.33"},
	{"snapshot of a Debian container, dir", "ratio ≤ 0.5"},
	{rowCopyFloor, ""},
	{"restore of a Debian container, btrfs", "ratio ≤ 0.33"},
	{"restore of a Debian container, dir", "ratio ≤ 1"},
	{"gzip export of a Debian container, btrfs", "ratio ≤ 0.25"},
	{"gzip export of a Debian container, dir", ""},
	{"gzip import of a Debian container, btrfs", "ratio ≤ 0.67"},
	{"gzip import of a Debian container, dir", ""},
	{"growth of the daemon's memory during a 2 GB export", "< 50 MiB"},
	{"growth of the daemon's memory during a 2 GB import", "< 50 MiB"},
	{"10th snapshot of the small image, btrfs", ""},
	{"1,000th snapshot of the small image, btrfs", "≤ twice the 10th"},
	{"delete with 1,005 snapshots of the small image, btrfs", ""},
	{"10th snapshot of a Debian container, btrfs", ""},
	{"1,000th snapshot of a Debian container, btrfs", "≤ twice the 10th"},
	{"delete with 1,005 snapshots of a Debian container, btrfs", ""},
	{rowStoppedSnapshot, "≤ 0.4.0"},
	{rowRunningSnapshot, ""},
	{rowSnapshotFreeze, "≤ a fifth of 0.4.0"},
	{rowFirstBackup, ""},
	{rowSecondBackup, "ratio ≤ 0.2"},
	{rowBackupGrowth, "< 1 MiB"},
	{rowSecondBackupOnDir, ""},
	{rowBackupFreeze, "< 0.2 s"},
	{"move of a stopped container of 200 MB, btrfs", "ratio ≤ 1"},
	{"move of a stopped container of 200 MB, dir", "ratio ≤ 1"},
	{"move of that container to a pool with its image, btrfs", ""},
	{"downtime of a move beyond a restart, 200 MB, btrfs", "≤ 0.5 s"},
	{"downtime of a move beyond a restart, 2 GB, btrfs", "≤ 0.5 s"},
	{"downtime of a move beyond a restart, 200 MB, dir", "≤ 2 s"},
	{"downtime of a move beyond a restart, 2 GB, dir", "≤ 2 s"},
	{"traffic of a refresh after a change of 10 MiB, btrfs", "≤ 15 MiB"},
	{"traffic of a refresh after a change of 10 MiB, dir", "≤ 15 MiB"},
	{"100 idle replicated containers, btrfs: CPU of owner and holder per second", "≤ 100 ms"},
	{rowHistoryCPU, "≤ 5 ms"},
	{rowHistoryMemory, "≤ 20 MiB"},
	{rowHistoryDisk, "≤ 20 MiB"},
	{rowChecked, "≤ 50 ms"},
	{rowUnchecked, ""},
	{rowIdleCPU, "≤ 10 ms"},
	{rowIdleMemory, "≤ 100 MiB"},
	{rowCrowdCPU, ""},
	{rowPageCPU, "≤ 20 ms more"},
	{rowPageRows, "≤ 1 s"},
	{rowPageUsage, ""},
	{rowScaleLeaderCPU, ""},
	{rowScaleMemberCPU, ""},
	{rowScaleMemory, ""},
	{rowScaleList, ""},
	{rowScaleLaunch, ""},
	{rowScaleLaunchCPU, ""},
	{rowScaleRestart, ""},
	{rowScaleEvacuation, ""},
	{rowScaleJoin, ""},
	{rowScaleLeaderDeath, ""},
	{rowFirstTakeover, ""},
	{rowLastTakeover, "≤ 30 s"},
	{"resident memory, idle", "≤ 35 MiB"},
	{"resident memory, after writes", "≤ 60 MiB"},
	{"resident memory, after all load", ""},
	{"size of incusd", "≤ 25 MiB"},
	{"size of incus", "≤ 15 MiB"},
}

// A column holds the results of one system, by row name. Samples for the same row accumulate.
type column struct {
	name  string
	cells map[string]*cell
	notes []string
}

func newColumn(name string) *column { return &column{name: name, cells: map[string]*cell{}} }

// A cell holds the samples of one row: sizes, latencies, or latencies under load.
type cell struct {
	sizes     []int64
	latencies []time.Duration
	// loaded is the total duration of the load; 0 unless the result is a rate.
	loaded time.Duration
}

// cell returns the cell of a row. It panics for a row that the table would not show.
func (c *column) cell(name string) *cell {
	if !slices.ContainsFunc(rows, func(r row) bool { return r.name == name }) {
		panic("the table has no row " + name)
	}
	if c.cells[name] == nil {
		c.cells[name] = &cell{}
	}
	return c.cells[name]
}

// durations adds latency samples. The result is their median.
func (c *column) durations(name string, samples ...time.Duration) {
	cell := c.cell(name)
	cell.latencies = append(cell.latencies, samples...)
}

// rate adds a period of load. The result is the calls per second over all periods.
func (c *column) rate(name string, r loadResult) {
	c.durations(name, r.latencies...)
	c.cell(name).loaded += r.took
}

// bytes adds sizes. The result is the largest.
func (c *column) bytes(name string, sizes ...int64) {
	cell := c.cell(name)
	cell.sizes = append(cell.sizes, sizes...)
}

// note adds a line below the table.
func (c *column) note(format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf(format, args...))
}

// result returns the cell's value for ratios, its text, and details of the distribution. Without samples the value is 0.
func (c *cell) result() (value float64, text, details string) {
	if c == nil || len(c.sizes)+len(c.latencies) == 0 {
		return 0, "-", ""
	}
	if len(c.sizes) > 0 {
		if len(c.sizes) > 1 {
			details = "min " + mebibytes(slices.Min(c.sizes))
		}
		return float64(slices.Max(c.sizes)), mebibytes(slices.Max(c.sizes)), details
	}
	slices.Sort(c.latencies)
	median := percentile(c.latencies, 50)
	details = fmt.Sprintf("p99 %s, n=%d", short(percentile(c.latencies, 99)), len(c.latencies))
	if c.loaded == 0 {
		return float64(median), short(median), details
	}
	rate := float64(len(c.latencies)) / c.loaded.Seconds()
	return rate, fmt.Sprintf("%.0f/s", rate), fmt.Sprintf("p50 %s, %s", short(median), details)
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// printTable writes the rows that ours has, beside each peer that has any result, and then the notes.
func printTable(w io.Writer, ours *column, peers []*column) {
	measured := slices.DeleteFunc(slices.Clone(peers), func(c *column) bool { return len(c.cells) == 0 })
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if len(ours.cells) > 0 {
		fmt.Fprint(tw, "BENCHMARK\tTARGET\tOURS")
		for _, peer := range measured {
			fmt.Fprintf(tw, "\t%s\tRATIO", strings.ToUpper(peer.name))
		}
		fmt.Fprintln(tw, "\tDETAILS OF OURS")
	}
	for _, r := range rows {
		if ours.cells[r.name] == nil {
			continue
		}
		value, text, details := ours.cells[r.name].result()
		fmt.Fprintf(tw, "%s\t%s\t%s", r.name, cmp.Or(r.target, "-"), text)
		for _, peer := range measured {
			other, text, _ := peer.cells[r.name].result()
			ratio := "-"
			if other > 0 {
				ratio = fmt.Sprintf("%.3g", value/other)
			}
			fmt.Fprintf(tw, "\t%s\t%s", text, ratio)
		}
		fmt.Fprintf(tw, "\t%s\n", details)
	}
	tw.Flush()
	if len(measured) > 0 {
		fmt.Fprintln(w, "\nTimes are medians, and memory is that of the largest member. A ratio is ours divided by the peer's.")
	}
	for _, note := range ours.notes {
		fmt.Fprintln(w, note)
	}
	for _, peer := range peers {
		for _, note := range peer.notes {
			fmt.Fprintf(w, "%s: %s\n", peer.name, note)
		}
	}
}

// percentile is the p-th percentile of sorted by the nearest-rank rule; 0 for no samples.
func percentile(sorted []time.Duration, p int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[(len(sorted)*p+99)/100-1]
}

// short formats d with two or three significant digits.
func short(d time.Duration) string {
	switch {
	case d >= time.Second:
		return fmt.Sprintf("%.2f s", d.Seconds())
	case d >= 10*time.Millisecond:
		return fmt.Sprintf("%.0f ms", float64(d)/float64(time.Millisecond))
	default:
		return fmt.Sprintf("%.2f ms", float64(d)/float64(time.Millisecond))
	}
}

// machine describes the host and its current load.
func machine() string {
	load, _, _ := strings.Cut(readLine("/proc/loadavg"), " ")
	return fmt.Sprintf("%d cores, load %s before, %s/%s, %s", runtime.NumCPU(), cmp.Or(load, "unknown"),
		runtime.GOOS, runtime.GOARCH, runtime.Version())
}

// readLine is the first line of a file, "" if it cannot be read.
func readLine(file string) string {
	data, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	line, _, _ := strings.Cut(string(data), "\n")
	return line
}
