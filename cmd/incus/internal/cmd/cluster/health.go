package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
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

// memberHealth is the leader's view of each member, by name. It is fetched only if a health column is shown.
type memberHealth map[string]api.MemberHealth

// fetch fills h from the server.
func (h memberHealth) fetch(ctx context.Context, c *client.Client) error {
	all, err := c.ClusterHealth(ctx)
	if err != nil {
		return err
	}
	for _, m := range all.Members {
		h[m.Name] = m
	}
	return nil
}

// unknown is the placeholder for an unavailable value.
const unknown = "-"

// columns returns the optional health columns, which Incus does not have.
func (h memberHealth) columns(date func(time.Time) string) []listing.Column[api.ClusterMember] {
	return []listing.Column[api.ClusterMember]{
		{Key: 'l', Title: "LAG", Cell: func(m api.ClusterMember) string {
			if lag := h[m.ServerName].Lag; lag != nil {
				return fmt.Sprint(*lag)
			}
			return unknown
		}},
		{Key: 'c', Title: "LAST CONTACT", Cell: func(m api.ClusterMember) string {
			if ago := h[m.ServerName].LastContactMS; ago != nil {
				return textfmt.Milliseconds(*ago)
			}
			return unknown
		}},
		{Key: 'o', Title: "OFFLINE SINCE", Cell: func(m api.ClusterMember) string { return date(h[m.ServerName].OfflineSince) }},
		{Key: 'v', Title: "VERSION", Cell: func(m api.ClusterMember) string { return cmp.Or(h[m.ServerName].Build, unknown) }},
	}
}

// rebootColumns returns the optional column that says whether a member's host needs a reboot, by the result of PendingReboots.
func rebootColumns(reasons *map[string]string) []listing.Column[api.ClusterMember] {
	return []listing.Column[api.ClusterMember]{{Key: 'b', Title: "REBOOT REQUIRED", Cell: func(m api.ClusterMember) string {
		reason, known := (*reasons)[m.ServerName]
		if !known {
			return unknown
		}
		return cli.YesNo(reason != "")
	}}}
}

// raftInfo is the output of "cluster info --raft".
type raftInfo struct {
	*api.ClusterMemberState `yaml:",inline"`
	Raft                    raftMember `yaml:"raft"`
}

type raftMember struct {
	Role string `yaml:"role"`
	// From is the member that reported this data. Leader is empty if there is no leader.
	From         string    `yaml:"from"`
	Leader       string    `yaml:"leader"`
	Term         uint64    `yaml:"term"`
	LastIndex    uint64    `yaml:"last_index"`
	MatchIndex   *uint64   `yaml:"match_index"`
	Lag          *uint64   `yaml:"lag"`
	LastContact  string    `yaml:"last_contact"`
	OfflineSince time.Time `yaml:"offline_since,omitempty"`
}

// showRaft prints a member's host state and Raft status. The host state is optional, because the Raft status matters
// most for an offline member.
func showRaft(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	all, err := c.ClusterHealth(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all.Members, func(m api.MemberHealth) bool { return m.Name == name })
	if i < 0 {
		return cli.Errorf(api.MemberNotFound, "Cluster member not found")
	}
	m := all.Members[i]
	info := raftInfo{Raft: raftMember{
		Role: m.Role, From: all.From, Leader: all.Leader, Term: all.Term, LastIndex: all.LastIndex, MatchIndex: m.MatchIndex, Lag: m.Lag,
		LastContact: unknown, OfflineSince: m.OfflineSince,
	}}
	if m.LastContactMS != nil {
		info.Raft.LastContact = textfmt.Milliseconds(*m.LastContactMS)
	}
	switch info.ClusterMemberState, err = c.MemberState(ctx, name); {
	case err == nil:
		return table.WriteYAML(a.Stdout, info)
	case errors.Is(err, api.MemberOffline), errors.Is(err, api.NoQuorum), errors.Is(err, api.Timeout):
		a.Warnf("cannot query the host of %s: %v", name, err)
		return table.WriteYAML(a.Stdout, struct {
			Raft raftMember `yaml:"raft"`
		}{info.Raft})
	}
	return err
}

func doctorCommand(a *cli.App) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "doctor [<remote>:]",
		Short: "Diagnose cluster problems and suggest fixes",
		Long: "Diagnose cluster problems and suggest fixes.\n\n" +
			"The command queries every member for its health and connectivity, and commits a change without\n" +
			"effect through each. It works without quorum and with unreachable members, and takes up to two\n" +
			"seconds, or longer if the network is slow or a change hangs.\n\n" +
			"It then predicts for each member what its failure would do to the quorum and the containers, and plans\n" +
			"whether the other members have room for them. That takes up to five more seconds.\n\n" +
			"The exit code is 1 if any finding is an error or the daemon is unreachable, and 0 if there are only\n" +
			"warnings and notices. A server without a cluster prints its own findings, and always exits with 1.",
		Example: "  incus cluster doctor\n  incus cluster doctor prod: --format json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkReportFormat(format); err != nil {
				return err
			}
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			diagnosis, err := c.DiagnosisWithLosses(cmd.Context())
			if errors.Is(err, api.NotClustered) { // still an error, but the host checks can run
				if host, failed := c.StandaloneDiagnosis(cmd.Context()); failed == nil {
					return cmp.Or(printDiagnosis(a, format, host), err)
				}
			}
			if err != nil {
				return err
			}
			if err := printDiagnosis(a, format, diagnosis); err != nil {
				return err
			}
			if slices.ContainsFunc(diagnosis.Findings, func(f api.Finding) bool { return f.Severity == api.SeverityError }) {
				return cli.ExitError{Code: 1}
			}
			return nil
		},
	}
	addReportFormat(cmd, &format, "f", "Output `FORMAT`")
	return cmd
}

// reportFormats are the output formats of a diagnosis and of a rollout. "table" selects plain text.
var reportFormats = []string{table.Table, table.JSON, table.YAML}

func addReportFormat(cmd *cobra.Command, format *string, shorthand, usage string) {
	cmd.Flags().StringVarP(format, "format", shorthand, table.Table, usage+" ("+strings.Join(reportFormats, "|")+")")
	cli.MustCompleteFlag(cmd, "format", cobra.FixedCompletions(reportFormats, cobra.ShellCompDirectiveNoFileComp))
}

func checkReportFormat(format string) error {
	if !slices.Contains(reportFormats, format) {
		return fmt.Errorf("Invalid format %q: use one of %s", format, strings.Join(reportFormats, ", "))
	}
	return nil
}

func printDiagnosis(a *cli.App, format string, d *api.Diagnosis) error {
	if format != table.Table {
		return table.Write(a.Stdout, table.Format{Kind: format}, nil, nil, d)
	}
	for _, f := range d.Findings { // a next step has no full stop, because it may end in a command that is pasted
		fmt.Fprintf(a.Stdout, "%s %s: %s.\n  -> %s\n", severityLabels[f.Severity], f.Code, f.Cause, f.NextStep)
	}
	if len(d.Findings) > 0 {
		fmt.Fprintln(a.Stdout)
	}
	fmt.Fprintln(a.Stdout, summary(d))
	for _, note := range d.Notes {
		fmt.Fprintf(a.Stdout, "Note (%s): %s.\n  -> %s\n", note.Code, note.Cause, note.NextStep)
	}
	printLosses(a.Stdout, d.Losses)
	return nil
}

// severityLabels prefix the findings, for readers and for grep.
var severityLabels = map[string]string{api.SeverityError: "[ERROR]", api.SeverityWarning: "[WARNING]", api.SeverityNotice: "[NOTICE]"}

// summary returns the number of findings, or the list of checks if there are none.
func summary(d *api.Diagnosis) string {
	answered := 0
	for _, m := range d.Members {
		if m.Report != nil {
			answered++
		}
	}
	text := fmt.Sprintf("%d of %d members answered %s.", answered, len(d.Members), d.By)
	if len(d.Findings) == 0 {
		return "Nothing wrong was found: " + text + "\nChecked: " + strings.Join(d.Checked, ", ") + "."
	}
	counts := make(map[string]int)
	for _, f := range d.Findings {
		counts[f.Severity]++
	}
	text = fmt.Sprintf("Errors: %d, warnings: %d, notices: %d. %s", counts[api.SeverityError], counts[api.SeverityWarning], counts[api.SeverityNotice], text)
	if d.Stale {
		text += " Without a leader, the findings are based on the last known state of " + d.By + "."
	}
	return text
}
