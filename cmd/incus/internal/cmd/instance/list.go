package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/instanceops"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// An instance is a row of "incus list".
type instance struct {
	api.InstanceFull
	remote string
}

// instanceColumns returns the predefined columns. Those in stateColumns need the instance state.
func instanceColumns(a *cli.App, format table.Format) []listing.Column[instance] {
	size := func(bytes int64) string {
		switch {
		case bytes <= 0:
			return "" // unknown
		case format.Raw:
			return strconv.FormatInt(bytes, 10)
		}
		return textfmt.Size(bytes)
	}
	// state wraps a cell that is empty unless the instance is active.
	state := func(cell func(*api.InstanceState) string) func(instance) string {
		return func(i instance) string {
			if i.State == nil || !instanceops.IsActive(i.StatusCode) {
				return ""
			}
			return cell(i.State)
		}
	}
	return []listing.Column[instance]{
		{Key: '4', Title: "IPV4", Cell: state(func(s *api.InstanceState) string { return addresses(s, "inet") })},
		{Key: '6', Title: "IPV6", Cell: state(func(s *api.InstanceState) string { return addresses(s, "inet6") })},
		{Key: 'a', Title: "ARCHITECTURE", Cell: func(i instance) string { return i.Architecture }},
		{Key: 'b', Title: "STORAGE POOL", Cell: func(i instance) string { return rootDisk(i.ExpandedDevices)["pool"] }},
		{Key: 'c', Title: "CREATED AT", Cell: func(i instance) string { return a.FormatTime(i.CreatedAt) }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(i instance) string { return i.Description }},
		{Key: 'D', Title: "DISK USAGE", Cell: func(i instance) string {
			if i.State == nil {
				return ""
			}
			return size(i.State.Disk[rootName(i.ExpandedDevices)].Usage)
		}},
		{Key: 'e', Title: "PROJECT", Cell: func(i instance) string { return i.Project }},
		{Key: 'f', Title: "BASE IMAGE", Cell: func(i instance) string {
			image := i.Config["volatile.base_image"]
			return image[:min(12, len(image))]
		}},
		{Key: 'F', Title: "BASE IMAGE", Cell: func(i instance) string { return i.Config["volatile.base_image"] }},
		{Key: 'H', Title: "HEALTH", Cell: healthOf},
		{Key: 'l', Title: "LAST USED AT", Cell: func(i instance) string { return a.FormatTime(i.LastUsedAt) }},
		{Key: 'L', Title: "LOCATION", Cell: func(i instance) string { return i.Location }},
		{Key: 'm', Title: "MEMORY USAGE", Cell: state(func(s *api.InstanceState) string { return size(s.Memory.Usage) })},
		{Key: 'M', Title: "MEMORY USAGE%", Cell: func(i instance) string {
			if i.State == nil || i.ExpandedConfig["limits.memory"] == "" || i.State.Memory.Total <= 0 || i.State.Memory.Usage <= 0 {
				return ""
			}
			return fmt.Sprintf("%.1f%%", 100*float64(i.State.Memory.Usage)/float64(i.State.Memory.Total))
		}},
		{Key: 'n', Title: "NAME", Cell: func(i instance) string { return i.Name }},
		{Key: 'N', Title: "PROCESSES", Cell: state(func(s *api.InstanceState) string { return strconv.FormatInt(s.Processes, 10) })},
		{Key: 'p', Title: "PID", Cell: state(func(s *api.InstanceState) string { return strconv.FormatInt(s.PID, 10) })},
		{Key: 'P', Title: "PROFILES", Cell: func(i instance) string { return strings.Join(i.Profiles, "\n") }},
		{Key: 'R', Title: "REMOTE", Cell: func(i instance) string { return i.remote }},
		{Key: 's', Title: "STATE", Cell: func(i instance) string { return strings.ToUpper(i.Status) }},
		{Key: 'S', Title: "SNAPSHOTS", Cell: func(i instance) string { return strconv.Itoa(len(i.Snapshots) + i.SnapshotCount) }},
		{Key: 't', Title: "TYPE", Cell: func(i instance) string {
			kind := strings.ToUpper(i.Type)
			if api.IsApplication(i.Config) {
				kind += " (APP)"
			}
			if i.Ephemeral {
				kind += " (EPHEMERAL)"
			}
			return kind
		}},
		{Key: 'u', Title: "CPU USAGE", Cell: state(func(s *api.InstanceState) string {
			if s.CPU.Usage <= 0 {
				return "" // unknown
			}
			return strconv.FormatInt(s.CPU.Usage/1e9, 10) + "s"
		})},
		{Key: 'U', Title: "STARTED AT", Cell: state(func(s *api.InstanceState) string { return a.FormatTime(s.StartedAt) })},
	}
}

// stateColumns are the columns that require querying the instance's member.
const stateColumns = "46DHmMNpSuU"

// summaryColumns are the columns, and summaryFields the filters, for which client.InstanceAddresses suffices.
const summaryColumns = "46eHLnRsSt,"

var summaryFields = []string{"location", "name", "project", "status", "type"}

// addresses returns the externally reachable addresses of one family, one per line.
func addresses(s *api.InstanceState, family string) string {
	var found []string
	for name, network := range s.Network {
		for _, address := range network.Addresses {
			if network.Type != "loopback" && address.Family == family && address.Scope != "link" && address.Scope != "local" {
				found = append(found, address.Address+" ("+name+")")
			}
		}
	}
	slices.Sort(found)
	slices.Reverse(found)
	return strings.Join(found, "\n")
}

// rootName returns the name of the root disk device, or "".
func rootName(devices map[string]api.ConfigMap) string {
	for name, device := range devices {
		if device["type"] == "disk" && device["path"] == "/" && device["source"] == "" {
			return name
		}
	}
	return ""
}

func rootDisk(devices map[string]api.ConfigMap) api.ConfigMap { return devices[rootName(devices)] }

// selectColumns parses --columns and reports whether any column needs the instance state. An entry with a dot is a
// configuration or device key.
func selectColumns(all []listing.Column[instance], text string) (selected []listing.Column[instance], needState bool, err error) {
	for entry := range strings.SplitSeq(text, ",") {
		if strings.Contains(entry, ".") {
			c, err := keyColumn(entry)
			if err != nil {
				return nil, false, err
			}
			selected = append(selected, c)
			continue
		}
		if entry == "" {
			entry = text // for the error message
		}
		columns, err := listing.SelectColumns(all, entry)
		if err != nil {
			return nil, false, err
		}
		selected = append(selected, columns...)
		needState = needState || strings.ContainsAny(entry, stateColumns)
	}
	return selected, needState, nil
}

// keyColumn parses a column of the form KEY[:HEADER[:WIDTH]] or devices:DEVICE.KEY[:HEADER[:WIDTH]].
func keyColumn(entry string) (listing.Column[instance], error) {
	text, isDevice := strings.CutPrefix(entry, "devices:")
	parts := strings.Split(strings.TrimPrefix(text, "config:"), ":")
	if len(parts) > 3 {
		return listing.Column[instance]{}, fmt.Errorf("Invalid config key column format (too many fields): '%s'", entry)
	}
	key, title, width := parts[0], parts[0], -1
	if len(parts) > 1 {
		title = parts[1]
	}
	if len(parts) > 2 {
		var err error
		if width, err = strconv.Atoi(parts[2]); err != nil || width < -1 {
			return listing.Column[instance]{}, fmt.Errorf("Invalid max width (must be -1, 0 or a positive integer) '%s' in '%s'", parts[2], entry)
		}
		width = cmp.Or(width, len(title))
	}
	return listing.Column[instance]{Title: title, Cell: func(i instance) string {
		value := i.ExpandedConfig[key]
		if isDevice {
			device, option, _ := strings.Cut(key, ".")
			value = i.ExpandedDevices[device][option]
		}
		if short := []rune(value); width >= 0 && len(short) > width {
			return string(short[:width])
		}
		return value
	}}, nil
}

// An instanceFilter selects the instances to list.
type instanceFilter struct {
	expression string // evaluated by the server
	// addresses holds, by family, the subnet in which an instance must have an address. It is evaluated locally.
	addresses map[string]netip.Prefix
	// health is HEALTHY, UNHEALTHY or empty. The server does not filter by it.
	health string
	// needsDetails is true if the expression has a field that is not in summaryFields.
	needsDetails bool
}

// parseFilter parses list filters: name prefixes and property=value pairs.
func parseFilter(args []string) (instanceFilter, error) {
	f := instanceFilter{addresses: map[string]netip.Prefix{}}
	var clauses []string
	for _, arg := range args {
		key, value, hasValue := strings.Cut(arg, "=")
		switch {
		case !hasValue && strings.ContainsAny(arg, "^$"):
			clauses = append(clauses, fmt.Sprintf("name eq (%s|^%s.*)", arg, arg))
		case !hasValue:
			clauses = append(clauses, fmt.Sprintf("name eq (^%s$|^%s.*)", arg, arg))
		case filterField(key) == "status" && (strings.EqualFold(value, api.HealthHealthy) || strings.EqualFold(value, api.HealthUnhealthy)):
			f.health = strings.ToUpper(value)
		case key == "ipv4", key == "ipv6":
			network, err := parseNetwork(value)
			if err != nil || network.Addr().Is4() != (key == "ipv4") {
				return f, api.Errorf(api.BadRequest, "Invalid address %q in the filter %s", value, key).WithHint("use an address, or a network such as 192.0.2.0/24")
			}
			f.addresses[map[string]string{"ipv4": "inet", "ipv6": "inet6"}[key]] = network
		default:
			if strings.ContainsAny(value, " \t") {
				value = `"` + value + `"`
			}
			clauses = append(clauses, filterField(key)+" eq "+value)
			f.needsDetails = f.needsDetails || !slices.Contains(summaryFields, filterField(key))
		}
	}
	f.expression = strings.Join(clauses, " and ")
	return f, nil
}

// parseNetwork parses a CIDR prefix or a single address.
func parseNetwork(text string) (netip.Prefix, error) {
	if strings.Contains(text, "/") {
		network, err := netip.ParsePrefix(text)
		return network.Masked(), err
	}
	address, err := netip.ParseAddr(text)
	if err != nil {
		return netip.Prefix{}, err
	}
	return address.Prefix(address.BitLen())
}

// filterField maps a filter key to its API field. A key that is not an instance field is a configuration key.
func filterField(key string) string {
	if key == "state" {
		return "status"
	}
	first, _, _ := strings.Cut(key, ".")
	for _, field := range reflect.VisibleFields(reflect.TypeFor[api.InstanceFull]()) {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name == first {
			return key
		}
	}
	return "expanded_config." + key
}

// matches reports whether an instance satisfies the filters of addresses and health.
func (f instanceFilter) matches(i instance) bool {
	if f.health != "" && healthOf(i) != f.health {
		return false
	}
	for family, network := range f.addresses {
		if i.State == nil {
			return false
		}
		has := false
		for _, n := range i.State.Network {
			has = has || slices.ContainsFunc(n.Addresses, func(a api.InstanceStateAddress) bool {
				address, err := netip.ParseAddr(a.Address)
				return err == nil && a.Family == family && network.Contains(address)
			})
		}
		if !has {
			return false
		}
	}
	return true
}

const (
	defaultColumns = "ns46tSL"
	fastColumns    = "nsacPt"
)

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var fast, allRemotes bool
	cmd := &cobra.Command{
		Use: "list [<remote>:] [<filter>...]", Aliases: []string{"ls"}, Short: "List instances",
		Long: "List instances.\n\n" +
			"A filter is a name prefix or property=value, such as state=running, user.team=web or\n" +
			"ipv4=192.0.2.0/24. An instance must match all filters.\n\n" + listing.ColumnHelp(instanceColumns(a, table.Format{})) +
			"\nCustom columns are comma-separated: KEY[:HEADER[:WIDTH]] for a configuration key, and\n" +
			"devices:DEVICE.KEY for a device key. LOCATION is shown only in a cluster.\n" +
			"The format csv,raw prints sizes in bytes.",
		Example: "  incus list\n  incus list web state=running\n  incus list -c n,user.team:TEAM,devices:root.pool",
		RunE: func(cmd *cobra.Command, args []string) error {
			isDefault := !cmd.Flags().Changed("columns")
			if fast {
				if !isDefault {
					return api.Errorf(api.BadRequest, "Can't specify --fast with --columns").WithHint("--fast is short for -c %s", fastColumns)
				}
				flags.Columns, isDefault = fastColumns, false
			}
			flags := flags.WithProject(cmd)
			if allRemotes && !cmd.Flags().Changed("columns") {
				flags.Columns = "R" + flags.Columns
			}
			args, err := a.SplitRemoteFilter(args)
			if err != nil {
				return err
			}
			remotes := []string{""}
			switch hasRemote := len(args) > 0 && strings.HasSuffix(args[0], ":") && !strings.Contains(args[0], "="); {
			case allRemotes && hasRemote:
				return api.Errorf(api.BadRequest, "Both --all-remotes and a remote given")
			case allRemotes:
				remotes = privateRemotes(a)
			case hasRemote:
				remotes, args = args[:1], args[1:]
			}
			filter, err := parseFilter(args)
			if err != nil {
				return err
			}
			return listInstances(cmd.Context(), a, remotes, filter, flags, isDefault)
		},
	}
	flags.Register(cmd, defaultColumns)
	flags.Optional = "tS6"
	flags.RegisterAllProjects(cmd)
	cmd.Flags().BoolVar(&fast, "fast", false, "Show only columns that are fast to retrieve (-c "+fastColumns+")")
	cmd.Flags().BoolVar(&allRemotes, "all-remotes", false, "List instances on all remotes")
	return cmd
}

// privateRemotes returns the remotes that can host instances, each with a trailing colon.
func privateRemotes(a *cli.App) []string {
	var found []string
	for _, name := range a.Config().Names() {
		if r, _ := a.Config().Remote(name); !r.Public && r.Protocol == conf.ProtocolIncus {
			found = append(found, name+":")
		}
	}
	return found
}

// listInstances prints the instances of remotes. isDefault is true if the user did not select columns.
func listInstances(ctx context.Context, a *cli.App, remotes []string, filter instanceFilter, flags listing.Flags, isDefault bool) error {
	format, err := table.Parse(flags.Format)
	if err != nil {
		return err
	}
	columns, needState, err := selectColumns(instanceColumns(a, format), flags.Columns)
	if err != nil {
		return err
	}
	isObjects := format.Kind == table.JSON || format.Kind == table.YAML
	needState = needState || len(filter.addresses) > 0 || filter.health != ""
	fetch := func(c *client.Client) ([]api.InstanceFull, error) {
		if needState && !isObjects && !filter.needsDetails && strings.Trim(flags.Columns, summaryColumns) == "" {
			return c.InstanceAddresses(ctx, filter.expression, flags.AllProjects)
		}
		if needState && !isObjects {
			return c.InstanceSummaries(ctx, filter.expression, flags.AllProjects)
		}
		return c.InstanceList(ctx, filter.expression, isObjects, flags.AllProjects)
	}
	all, clustered := []instance{}, false
	var failed []error
	for _, remote := range remotes {
		found, inCluster, err := fetchInstances(ctx, a, remote, filter, flags, fetch)
		if err != nil && len(remotes) > 1 {
			failed = append(failed, fmt.Errorf("%s %w", remote, err))
			continue
		}
		if err != nil {
			return err
		}
		all, clustered = append(all, found...), clustered || inCluster
	}
	if !clustered && slices.ContainsFunc(columns, isLocation) {
		if !isDefault {
			return errors.New("Can't specify column L when not clustered")
		}
		columns = slices.DeleteFunc(columns, isLocation)
	}
	isForPeople := isDefault && format.Kind != table.CSV
	if n := slices.IndexFunc(columns, func(c listing.Column[instance]) bool { return c.Key == 's' }); isForPeople && n >= 0 {
		columns[n].Cell = stateWithHealth
	}
	objects := make([]api.InstanceFull, len(all))
	for i := range all {
		objects[i] = all[i].InstanceFull
	}
	list := listing.Listing[instance]{Format: format, Columns: columns, Fit: isDefault && flags.IsDefault(), Optional: flags.Optional}
	return cmp.Or(list.PrintAs(a, all, objects), errors.Join(failed...))
}

func isLocation(c listing.Column[instance]) bool { return c.Key == 'L' }

// fetchInstances returns the instances of one remote and whether it is clustered.
func fetchInstances(ctx context.Context, a *cli.App, remote string, filter instanceFilter, flags listing.Flags, fetch func(*client.Client) ([]api.InstanceFull, error)) ([]instance, bool, error) {
	c, _, err := a.Connect(remote)
	if err != nil {
		return nil, false, err
	}
	var clustered bool
	var clusterErr error
	var wg sync.WaitGroup // concurrently, because each request is slow while members are offline
	wg.Go(func() { clustered, clusterErr = isClustered(ctx, c, flags.Columns) })
	found, err := fetch(c)
	wg.Wait()
	if err := cmp.Or(clusterErr, err); err != nil {
		return nil, false, err
	}
	all, name := []instance{}, cmp.Or(strings.TrimSuffix(remote, ":"), a.DefaultRemote())
	for _, f := range found {
		if i := (instance{f, name}); filter.matches(i) {
			all = append(all, i)
		}
	}
	return all, clustered, nil
}

// isClustered reports whether the server is clustered. It sends a request only if columns include the location.
func isClustered(ctx context.Context, c *client.Client, columns string) (bool, error) {
	if !strings.Contains(columns, "L") {
		return false, nil
	}
	return cli.IsClustered(ctx, c)
}
