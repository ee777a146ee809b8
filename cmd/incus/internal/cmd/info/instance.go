package info

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// showInstance prints the details and state of an instance, followed by the named log file unless log is empty.
func showInstance(ctx context.Context, a *cli.App, c *client.Client, name, log string) error {
	instance, err := c.InstanceFull(ctx, name)
	if err != nil {
		return err
	}
	writeInstance(a, instance)
	writeHealth(a, instance.State)
	writeBackupStatus(ctx, a, c, instance)
	if err := cmp.Or(writeReplica(ctx, a, c, instance), writeSnapshots(a, instance.Snapshots), writeBackups(a, instance.Backups)); err != nil || log == "" {
		return err
	}
	text, err := c.InstanceLog(ctx, name, log)
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stdout, "\nLog (%s):\n\n%s\n", log, text)
	return nil
}

func writeInstance(a *cli.App, i *api.InstanceFull) {
	o := outline{w: a.Stdout}
	o.line("Name", i.Name)
	fmt.Fprintf(a.Stdout, "Description: %s\n", i.Description)
	o.line("Status", strings.ToUpper(i.Status))
	kind := i.Type
	if api.IsApplication(i.Config) {
		kind += " (application)"
	}
	if i.Ephemeral {
		kind += " (ephemeral)"
	}
	o.line("Type", kind)
	o.line("Architecture", i.Architecture)
	if i.Location != "none" {
		o.line("Location", i.Location)
	}
	isRunning := i.State != nil && i.State.PID != 0
	if isRunning {
		o.line("PID", strconv.FormatInt(i.State.PID, 10))
	}
	o.line("Created", a.FormatTime(i.CreatedAt))
	o.line("Last Used", a.FormatTime(i.LastUsedAt))
	if i.State != nil && i.State.LastExit != nil {
		o.line("Last Exit", fmt.Sprintf("code %d at %s", i.State.LastExit.Code, a.FormatTime(i.State.LastExit.At)))
	}
	if isRunning {
		o.line("Started", a.FormatTime(i.State.StartedAt))
		fmt.Fprintln(a.Stdout)
		o.section("Resources", func(o outline) { writeState(o, i.State) })
	}
}

func writeSnapshots(a *cli.App, snapshots []api.InstanceSnapshot) error {
	if len(snapshots) == 0 {
		return nil
	}
	var rows [][]string
	for _, s := range snapshots {
		rows = append(rows, []string{s.Name, a.FormatTime(s.CreatedAt), a.FormatTime(s.ExpiresAt), cli.YesNo(s.Stateful)})
	}
	fmt.Fprint(a.Stdout, "\nSnapshots:\n")
	format := table.Format{Kind: table.Table, Header: true, Unsorted: true, Width: a.TerminalWidth()}
	return table.Write(a.Stdout, format, []string{"Name", "Taken at", "Expires at", "Stateful"}, rows, nil)
}

func writeBackups(a *cli.App, backups []api.InstanceBackup) error {
	if len(backups) == 0 {
		return nil
	}
	var rows [][]string
	for _, b := range backups {
		rows = append(rows, []string{b.Name, a.FormatTime(b.CreatedAt), a.FormatTime(b.ExpiresAt), cli.YesNo(b.InstanceOnly), cli.YesNo(b.OptimizedStorage)})
	}
	fmt.Fprint(a.Stdout, "\nBackups:\n")
	header := []string{"Name", "Taken at", "Expires at", "Instance Only", "Optimized Storage"}
	format := table.Format{Kind: table.Table, Header: true, Unsorted: true, Width: a.TerminalWidth()}
	return table.Write(a.Stdout, format, header, rows, nil)
}

// writeState writes the resource usage of an instance. Zero values are unknown and omitted.
func writeState(o outline, s *api.InstanceState) {
	size := func(o outline, name string, bytes int64) {
		if bytes > 0 {
			o.line(name, textfmt.Size(bytes))
		}
	}
	o.line("Processes", strconv.FormatInt(s.Processes, 10))
	disks := maps.Clone(s.Disk)
	maps.DeleteFunc(disks, func(_ string, d api.InstanceStateDisk) bool { return d.Usage <= 0 })
	if len(disks) > 0 {
		o.section("Disk usage", func(o outline) {
			for _, name := range slices.Sorted(maps.Keys(disks)) {
				size(o, name, disks[name].Usage)
			}
		})
	}
	if s.CPU.Usage > 0 {
		o.section("CPU usage", func(o outline) { o.line("CPU usage (in seconds)", strconv.FormatInt(s.CPU.Usage/1e9, 10)) })
	}
	if m := s.Memory; cmp.Or(m.Usage, m.UsagePeak, m.SwapUsage, m.SwapUsagePeak) > 0 {
		o.section("Memory usage", func(o outline) {
			size(o, "Memory (current)", m.Usage)
			size(o, "Memory (peak)", m.UsagePeak)
			size(o, "Swap (current)", m.SwapUsage)
			size(o, "Swap (peak)", m.SwapUsagePeak)
		})
	}
	if len(s.Network) > 0 {
		o.section("Network usage", func(o outline) {
			for _, name := range slices.Sorted(maps.Keys(s.Network)) {
				o.section(name, func(o outline) { writeNetwork(o, s.Network[name]) })
			}
		})
	}
}

func writeNetwork(o outline, n api.InstanceStateNetwork) {
	o.line("Type", n.Type)
	o.line("State", strings.ToUpper(n.State))
	o.line("Host interface", n.HostName)
	o.line("MAC address", n.Hwaddr)
	if n.MTU != 0 {
		o.line("MTU", strconv.Itoa(n.MTU))
	}
	o.line("Bytes received", textfmt.DecimalSize(n.Counters.BytesReceived))
	o.line("Bytes sent", textfmt.DecimalSize(n.Counters.BytesSent))
	o.line("Packets received", strconv.FormatInt(n.Counters.PacketsReceived, 10))
	o.line("Packets sent", strconv.FormatInt(n.Counters.PacketsSent, 10))
	if len(n.Addresses) > 0 {
		o.section("IP addresses", func(o outline) {
			for _, address := range n.Addresses {
				text := fmt.Sprintf("%s/%s (%s)", address.Address, address.Netmask, address.Scope)
				o.line(address.Family, strings.Repeat(" ", max(0, len("inet6")-len(address.Family)))+text)
			}
		})
	}
}
