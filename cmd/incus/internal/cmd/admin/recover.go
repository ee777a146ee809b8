package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/prompt"
)

func recoverCommand(a *cli.App) *cobra.Command {
	var pools []string
	var yes, salvage bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover instances and volumes from storage pools",
		Long: "Recover instances and custom volumes from this server's storage pools.\n\n" +
			"The command scans the pools for data that the database does not know, for example after the database\n" +
			"was lost or restored from an older backup, and recreates their entries. It deletes nothing, and can be\n" +
			"repeated. Containers that still run are adopted without a restart.",
		Example: "  incus admin recover\n  incus admin recover --yes --pool local,dir,source=/srv/pool",
		Args:    cli.ArgsRange(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := recovery{a: a, c: a.ConnectLocal(), post: api.RecoverPost{Salvage: salvage}}
			if !yes {
				r.prompter = a.Prompter()
			}
			return r.run(cmd.Context(), pools)
		},
	}
	addPoolFlag(cmd, &pools)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask any questions")
	cmd.Flags().BoolVar(&salvage, "salvage", false, "Recover skipped root volumes and snapshots under the name recovered-ID")
	cmd.AddCommand(recoverListCommand(a), recoverDiscardCommand(a))
	return cmd
}

func addPoolFlag(cmd *cobra.Command, pools *[]string) {
	cmd.Flags().StringArrayVar(pools, "pool", nil, "Also scan a pool that the database does not know, as `NAME,DRIVER[,KEY=VALUE...]`")
}

// poolsToScan returns the server's pools, and a request for them and for those of the --pool flags.
func poolsToScan(ctx context.Context, c *client.Client, flags []string) (known []api.StoragePool, pools []api.StoragePoolsPost, err error) {
	for _, flag := range flags {
		fields := strings.Split(flag, ",")
		if len(fields) < 2 || fields[0] == "" || fields[1] == "" {
			return nil, nil, api.Errorf(api.BadRequest, "Invalid pool %q", flag).WithHint("use NAME,DRIVER[,KEY=VALUE...], such as local,dir,source=/srv/pool")
		}
		pool := api.StoragePoolsPost{Name: fields[0], Driver: fields[1]}
		if pool.Config, err = cli.ParseKeyValues(fields[2:]); err != nil {
			return nil, nil, err
		}
		pools = append(pools, pool)
	}
	if known, err = c.StoragePools(ctx); err != nil {
		return nil, nil, err
	}
	for _, pool := range known {
		if !hasPool(pools, pool.Name) {
			pools = append(pools, api.StoragePoolsPost{Name: pool.Name})
		}
	}
	return known, pools, nil
}

func hasPool(pools []api.StoragePoolsPost, name string) bool {
	return slices.ContainsFunc(pools, func(p api.StoragePoolsPost) bool { return p.Name == name })
}

// A recovery is one run of "incus admin recover". Its questions are those of Incus, in the same order.
type recovery struct {
	a *cli.App
	c *client.Client
	// prompter is nil if no questions are to be asked.
	prompter *prompt.Prompter
	post     api.RecoverPost
}

func (r *recovery) printf(format string, args ...any) { fmt.Fprintf(r.a.Stdout, format+"\n", args...) }

func (r *recovery) confirm(ctx context.Context, question string, fallback bool) (bool, error) {
	if r.prompter == nil {
		return true, nil
	}
	return r.prompter.YesNo(ctx, fmt.Sprintf("%s (yes/no) [default=%s]: ", question, strings.ToLower(cli.YesNo(fallback))), fallback)
}

func (r *recovery) run(ctx context.Context, flags []string) error {
	known, pools, err := poolsToScan(ctx, r.c, flags)
	if err != nil {
		return err
	}
	r.post.Pools = pools
	r.printf("This server currently has the following storage pools:")
	for _, pool := range known {
		r.printf(" - %s (backend=%q, source=%q)", pool.Name, pool.Driver, pool.Config["source"])
	}
	if err := r.askPools(ctx); err != nil {
		return err
	}
	r.printf("The recovery process will be scanning the following storage pools:")
	for _, pool := range known {
		r.printf(" - EXISTING: %q (backend=%q, source=%q)", pool.Name, pool.Driver, pool.Config["source"])
	}
	for _, pool := range r.post.Pools {
		if pool.Driver != "" {
			r.printf(" - NEW: %q (backend=%q, source=%q)", pool.Name, pool.Driver, pool.Config["source"])
		}
	}
	if ok, err := r.confirm(ctx, "Would you like to continue with scanning for lost volumes?", true); err != nil || !ok {
		return err
	}
	if found, err := r.scan(ctx); err != nil || !found {
		return err
	}
	if ok, err := r.confirm(ctx, "Would you like those to be recovered?", false); err != nil || !ok {
		return err
	}
	r.printf("Starting recovery...")
	_, err = r.c.RecoverPools(ctx, r.post)
	return err
}

// askPools asks for the pools that the database of a standalone server does not know.
func (r *recovery) askPools(ctx context.Context) error {
	if r.prompter == nil {
		return nil
	}
	server, _, err := r.c.Server(ctx)
	if err != nil || server.Environment.ServerClustered {
		return err
	}
	for {
		if more, err := r.confirm(ctx, "Would you like to recover another storage pool?", false); err != nil || !more {
			return err
		}
		pool, err := r.askPool(ctx, cli.StorageDrivers(server))
		if err != nil {
			return err
		}
		r.post.Pools = append(r.post.Pools, pool)
	}
}

func (r *recovery) askPool(ctx context.Context, drivers []string) (pool api.StoragePoolsPost, err error) {
	pool.Name, err = r.prompter.Text(ctx, "Name of the storage pool: ", "", func(name string) error {
		if hasPool(r.post.Pools, name) {
			return fmt.Errorf("Storage pool %q is already on recover list", name) //nolint // text of Incus
		}
		return api.ValidateName(name)
	})
	if err != nil {
		return pool, err
	}
	pool.Driver, err = r.prompter.Text(ctx, fmt.Sprintf("Name of the storage backend (%s): ", strings.Join(drivers, ", ")), "", func(driver string) error {
		if !slices.Contains(drivers, driver) {
			return errors.New("this server has no such storage backend")
		}
		return nil
	})
	if err != nil {
		return pool, err
	}
	source, err := r.prompter.Line(ctx, "Source of the storage pool (block device, volume group, dataset, path, ... as applicable): ")
	pool.Config = map[string]string{"source": source}
	for property := source + "="; err == nil && property != ""; {
		property, err = r.prompter.Text(ctx, "Additional storage pool configuration property (KEY=VALUE, empty when done): ", "", func(text string) error {
			if text != "" && !strings.Contains(text, "=") {
				return errors.New("Config option should be in the format KEY=VALUE") //nolint // text of Incus
			}
			return nil
		})
		if key, value, ok := strings.Cut(property, "="); ok {
			pool.Config[key] = value
		}
	}
	return pool, err
}

// scan prints the unknown data until no dependency is missing, and reports whether there is anything to recover.
func (r *recovery) scan(ctx context.Context) (found bool, err error) {
	r.printf("Scanning for unknown volumes...")
	for {
		result, err := r.c.ScanPools(ctx, r.post)
		if err != nil {
			return false, err
		}
		r.printResult(result)
		found = len(result.UnknownPools)+len(result.UnknownVolumes) > 0
		if !found && len(result.Skipped)+len(result.Notes) == 0 {
			r.printf("No unknown storage pools or volumes found. Nothing to do.")
		}
		if len(result.DependencyErrors) == 0 || r.prompter == nil { // without questions, the import reports them
			return found, nil
		}
		if _, err := r.prompter.Line(ctx, "Please create those missing entries and then hit ENTER: "); err != nil {
			return false, err
		}
	}
}

func (r *recovery) printResult(result *api.RecoverResult) {
	for _, note := range result.Notes {
		r.a.Warnf("%s", note)
	}
	if len(result.UnknownPools) > 0 {
		r.printf("The following unknown storage pools have been found:")
	}
	for _, pool := range result.UnknownPools {
		r.printf(" - Storage pool %q of type %q", pool.Name, pool.Driver)
	}
	if len(result.UnknownVolumes) > 0 {
		r.printf("The following unknown volumes have been found:")
	}
	for _, v := range result.UnknownVolumes {
		kind := "Container"
		if v.Type == api.RecoverCustom {
			kind = "Volume"
		}
		if v.Type == api.RecoverSnapshot {
			r.printf(" - Snapshot %q on pool %q in project %q", v.Name, v.Pool, v.Project)
		} else {
			r.printf(" - %s %q on pool %q in project %q (includes %d snapshots)", kind, v.Name, v.Pool, v.Project, v.SnapshotCount)
		}
		if remark := remarkOn(v); remark != "" {
			r.printf("   %s", remark)
		}
	}
	if len(result.Skipped) > 0 {
		r.printf("The following are kept but skipped (see --salvage, and incus admin recover discard):")
	}
	for _, v := range result.Skipped {
		r.printf(" - %s: %s", v.Reference, v.Note)
	}
	if len(result.DependencyErrors) > 0 {
		r.printf("You are currently missing the following:")
	}
	for _, missing := range result.DependencyErrors {
		r.printf(" - %s", missing)
	}
}

func remarkOn(v api.RecoverVolume) string {
	if v.Conflict != "" {
		return "cannot be recovered while " + v.Conflict
	}
	return v.Note
}
