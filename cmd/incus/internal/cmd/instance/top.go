package instance

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// minRefreshSeconds is the minimum interval at which "incus top" polls all members.
const minRefreshSeconds = 10

// An instanceUsage is the resource usage of a running instance. Sizes are in bytes; disk is -1 if no per-instance size
// is reported.
type instanceUsage struct {
	project, name     string
	cpu, memory, disk float64
	running           bool
}

// sortOrders are the selectable orders of "incus top". Each sorts by descending value.
var sortOrders = []struct {
	name string
	of   func(instanceUsage) float64
}{
	{"Alphabetical", func(instanceUsage) float64 { return 0 }},
	{"CPU Usage", func(l instanceUsage) float64 { return l.cpu }},
	{"Memory Usage", func(l instanceUsage) float64 { return l.memory }},
	{"Disk Usage", func(l instanceUsage) float64 { return l.disk }},
}

func usageColumns(format table.Format) []listing.Column[instanceUsage] {
	size := func(bytes float64) string {
		switch {
		case bytes < 0:
			return ""
		case format.Raw:
			return strconv.FormatFloat(bytes, 'f', 0, 64)
		}
		return textfmt.Size(bytes)
	}
	return []listing.Column[instanceUsage]{
		{Key: 'e', Title: "PROJECT", Cell: func(l instanceUsage) string { return l.project }},
		{Key: 'n', Title: "INSTANCE NAME", Cell: func(l instanceUsage) string { return l.name }},
		{Key: 'u', Title: "CPU TIME(s)", Cell: func(l instanceUsage) string { return strconv.FormatFloat(l.cpu, 'f', 2, 64) }},
		{Key: 'm', Title: "MEMORY", Cell: func(l instanceUsage) string { return size(l.memory) }},
		{Key: 'D', Title: "DISK", Cell: func(l instanceUsage) string { return size(l.disk) }},
	}
}

func topCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	refresh := minRefreshSeconds
	cmd := &cobra.Command{
		Use:   "top [<remote>:]",
		Short: "Show the resource usage of running instances",
		Long: "Show the resource usage of running instances, refreshing until interrupted.\n\n" +
			"If stdout is not a terminal, the table is printed once.\n\n" + listing.ColumnHelp(usageColumns(table.Format{})),
		Example: "  incus top\n  incus top --refresh 30",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if refresh < minRefreshSeconds {
				return api.Errorf(api.BadRequest, "Invalid refresh rate: %d", refresh).WithHint("the minimum is %d seconds", minRefreshSeconds)
			}
			list, err := listing.NewFunc(flags.WithProject(cmd), usageColumns)
			if err != nil {
				return err
			}
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			return runTop(cmd.Context(), a, c, list, flags.AllProjects, time.Duration(refresh)*time.Second)
		},
	}
	flags.Register(cmd, "numD")
	flags.RegisterAllProjects(cmd)
	cmd.Flags().IntVar(&refresh, "refresh", minRefreshSeconds, "Refresh every `SECONDS`")
	return cmd
}

// runTop refreshes the usage table until ctx is done, or prints it once if stdout is not a terminal.
func runTop(ctx context.Context, a *cli.App, c *client.Client, list *listing.Listing[instanceUsage], all bool, delay time.Duration) error {
	typed := make(chan string)
	if a.StdoutIsTerminal && a.StdinIsTerminal {
		go func() {
			for lines := bufio.NewScanner(a.Stdin); lines.Scan(); {
				typed <- strings.TrimSpace(lines.Text())
			}
		}()
	}
	order := 0
	for {
		usage, err := fetchUsage(ctx, a, c, all)
		if err != nil {
			return err
		}
		slices.SortFunc(usage, func(x, y instanceUsage) int {
			by := sortOrders[order].of
			return cmp.Or(cmp.Compare(by(y), by(x)), cmp.Compare(x.project, y.project), cmp.Compare(x.name, y.name))
		})
		if a.StdoutIsTerminal {
			fmt.Fprint(a.VerbatimStdout(), "\x1b[H\x1b[2J")
		}
		if err := list.Print(a, usage); err != nil || !a.StdoutIsTerminal {
			return err
		}
		fmt.Fprintf(a.Stdout, "Press 'd' + ENTER to change delay\nPress 's' + ENTER to change sorting method\nPress CTRL-C to exit\n\nDelay: %s\nSorting Method: %s\n",
			delay, sortOrders[order].name)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return cli.ExitError{Code: 130} // 128+SIGINT; Ctrl-C is the normal way to exit
		case key := <-typed:
			switch key {
			case "s":
				order = (order + 1) % len(sortOrders)
			case "d":
				fmt.Fprint(a.Stdout, "Enter new delay in seconds: ")
				select {
				case text := <-typed:
					if n, err := strconv.Atoi(text); err == nil && n >= minRefreshSeconds {
						delay = time.Duration(n) * time.Second
					}
				case <-ctx.Done():
					return cli.ExitError{Code: 130}
				}
			}
		}
	}
}

// fetchUsage queries the metrics of all members. It reports unresponsive members and returns the rest.
func fetchUsage(ctx context.Context, a *cli.App, c *client.Client, all bool) ([]instanceUsage, error) {
	members, err := c.Members(ctx, "")
	if errors.Is(err, api.NotClustered) || err == nil && len(members) == 0 {
		text, err := c.Metrics(ctx, all)
		return parseUsage(string(text)), err
	}
	if err != nil {
		return nil, err
	}
	var usage []instanceUsage
	var failed error
	for _, m := range members {
		text, err := c.WithTarget(m.ServerName).Metrics(ctx, all)
		if err != nil {
			failed = err
			fmt.Fprintf(a.Stderr, "%s is unreachable: %v\n", m.ServerName, err)
			continue
		}
		usage = append(usage, parseUsage(string(text))...)
	}
	if len(usage) > 0 {
		return usage, nil
	}
	return nil, failed
}

var (
	samplePattern = regexp.MustCompile(`^incus_(\w+)\{(.*)\} (\S+)$`)
	labelPattern  = regexp.MustCompile(`(\w+)=("(?:[^"\\]|\\.)*")`)
)

// parseUsage extracts instance usage from metrics. An instance is running if it reports its total memory.
func parseUsage(text string) []instanceUsage {
	found := map[[2]string]*instanceUsage{}
	for line := range strings.Lines(text) {
		parts := samplePattern.FindStringSubmatch(strings.TrimSpace(line))
		if parts == nil {
			continue
		}
		labels := map[string]string{}
		for _, l := range labelPattern.FindAllStringSubmatch(parts[2], -1) {
			labels[l[1]], _ = strconv.Unquote(l[2])
		}
		value, err := strconv.ParseFloat(parts[3], 64)
		if err != nil || labels["name"] == "" {
			continue
		}
		key := [2]string{labels["project"], labels["name"]}
		if found[key] == nil {
			found[key] = &instanceUsage{project: key[0], name: key[1], disk: -1}
		}
		l := found[key]
		isRoot := labels["mountpoint"] == "/"
		switch {
		case parts[1] == "cpu_seconds_total" && labels["mode"] != "idle":
			l.cpu += value
		case parts[1] == "memory_MemTotal_bytes":
			l.running, l.memory = true, l.memory+value
		case parts[1] == "memory_MemAvailable_bytes":
			l.memory -= value
		case parts[1] == "filesystem_size_bytes" && isRoot:
			l.disk += value + 1 // offsets the initial -1
		case parts[1] == "filesystem_free_bytes" && isRoot:
			l.disk -= value
		}
	}
	var usage []instanceUsage
	for _, l := range found {
		if l.running {
			usage = append(usage, *l)
		}
	}
	return usage
}
