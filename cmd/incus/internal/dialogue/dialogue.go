// Package dialogue asks the interactive setup questions. It does not modify the server: the answers become a preseed.
package dialogue

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/prompt"
)

// A Dialogue asks the questions of "incus admin init", worded as in the Incus documentation. The caller applies the
// resulting preseed after the last answer.
type Dialogue struct {
	*prompt.Prompter
	app    *cli.App
	client *client.Client
	server *api.Server
	// discardMissing says that a join gives up the records of the pools that this server lacks.
	discardMissing bool
	// isOnlyMember says that the server is a cluster by itself, which can join another one with its data.
	isOnlyMember bool
	// InUse may have the devices of the default profile, which the dialogue then replaces only on request.
	InUse map[string]api.ConfigMap
}

// New returns a dialogue about server, which c is connected to.
func New(a *cli.App, p *prompt.Prompter, c *client.Client, server *api.Server) *Dialogue {
	return &Dialogue{Prompter: p, app: a, client: c, server: server}
}

// Run asks all questions of the dialogue.
func Run(ctx context.Context, a *cli.App, c *client.Client, server *api.Server, discardMissing bool) (*preseed.Preseed, error) {
	d := New(a, a.Prompter(), c, server)
	d.discardMissing = discardMissing
	clustering, err := d.YesNo(ctx, "Would you like to use Incus clustering? (yes/no) [default=no]: ", false)
	if err != nil {
		return nil, err
	}
	p := &preseed.Preseed{}
	if clustering {
		if p, err = d.askCluster(ctx); err != nil {
			return nil, err
		}
	}
	if !p.Joins() {
		if err := d.askServer(ctx, p, clustering); err != nil {
			return nil, err
		}
	}
	const question = `Would you like a YAML "incus admin init" preseed to be printed? (yes/no) [default=no]: `
	p.PrintRequested, err = d.YesNo(ctx, question, false)
	return p, err
}

// askCluster asks whether to bootstrap or join a cluster, then for the required settings.
func (d *Dialogue) askCluster(ctx context.Context) (*preseed.Preseed, error) {
	if d.server.Environment.ServerClustered && !d.MayMerge(ctx) && !d.mayReturn(ctx) {
		return nil, d.errClustered()
	}
	p := &preseed.Preseed{Cluster: &preseed.Cluster{}}
	p.Cluster.Enabled = true
	address, err := d.AskAddress(ctx, p)
	if err != nil {
		return nil, err
	}
	joining, err := d.YesNo(ctx, "Are you joining an existing cluster? (yes/no) [default=no]: ", false)
	if err != nil {
		return nil, err
	}
	if joining {
		p.Cluster.ServerAddress = address
		return p, d.askJoin(ctx, p)
	}
	if d.server.Environment.ServerClustered {
		return nil, d.errClustered()
	}
	return p, d.askBootstrap(ctx, p, address)
}

// MayMerge reports whether this member is the only one of its cluster, and lets ConfirmJoin plan a join with its data if so.
func (d *Dialogue) MayMerge(ctx context.Context) bool {
	members, err := cli.MemberNames(ctx, d.client, nil)
	d.isOnlyMember = err == nil && slices.Equal(members, []string{d.server.Environment.ServerName})
	return d.isOnlyMember
}

// mayReturn reports whether this member may need to rejoin with a replacement token: its cluster lacks a quorum, or a
// member that could have been restored elsewhere.
func (d *Dialogue) mayReturn(ctx context.Context) bool {
	diagnosis, err := d.client.Diagnosis(ctx)
	if errors.Is(err, api.UpgradeUnfinished) { // its store is outdated, and no cluster has raised it
		return true
	}
	return err == nil && (diagnosis.Stale || slices.ContainsFunc(diagnosis.Members, func(m api.DiagnosedMember) bool { return m.Report == nil }))
}

func (d *Dialogue) errClustered() error {
	return api.Errorf(api.AlreadyClustered, "This server is already clustered, as %q", d.server.Environment.ServerName).
		WithHint("incus cluster list shows its cluster; %s", clusterops.LeaveHint)
}

// AskMemberName asks for this server's name in the cluster.
func (d *Dialogue) AskMemberName(ctx context.Context) (string, error) {
	fallback := d.server.Environment.ServerName
	question := "What member name should be used to identify this server in the cluster? [default=" + fallback + "]: "
	return d.Text(ctx, question, fallback, api.ValidateMemberName)
}

// askBootstrap asks for the settings of a cluster's first member.
func (d *Dialogue) askBootstrap(ctx context.Context, p *preseed.Preseed, address string) (err error) {
	if p.Cluster.ServerName, err = d.AskMemberName(ctx); err != nil {
		return err
	}
	p.SetConfig("core.https_address", cmp.Or(p.Config["core.https_address"], address))
	p.SetConfig("cluster.https_address", address)
	byPassword, err := d.YesNo(ctx, "Setup password authentication on the cluster? (yes/no) [default=no]: ", false)
	if err != nil || !byPassword {
		return err
	}
	p.Config["core.trust_password"], err = d.askNewPassword(ctx)
	return err
}

// askNewPassword asks for a password twice, until both answers are the same.
func (d *Dialogue) askNewPassword(ctx context.Context) (string, error) {
	for {
		password, err := d.Secret(ctx, "Trust password for new clients: ")
		if err != nil {
			return "", err
		}
		again, err := d.Secret(ctx, "Again: ")
		switch {
		case err != nil:
			return "", err
		case password == "":
			d.PrintInvalid(errors.New("The password must not be empty"))
		case password != again:
			d.PrintInvalid(errors.New("The passwords do not match"))
		default:
			return password, nil
		}
	}
}

// askJoin asks for the settings of a joining server. It runs the preflight check first, so that the user does not
// confirm the data loss for a join that cannot succeed. It does not claim the token.
func (d *Dialogue) askJoin(ctx context.Context, p *preseed.Preseed) (err error) {
	if p.Token, err = d.askToken(ctx); err != nil {
		return err
	}
	var report *api.JoinReport
	if p.Token != nil {
		report, err = d.joinByToken(ctx, p)
	} else {
		report, err = d.joinByPassword(ctx, p)
	}
	if err != nil {
		return err
	}
	return d.ConfirmJoin(ctx, p, report)
}

// ConfirmJoin asks the user to confirm the join, then for the member-specific keys of the pools and networks that this
// server does not have yet.
func (d *Dialogue) ConfirmJoin(ctx context.Context, p *preseed.Preseed, report *api.JoinReport) error {
	local, err := clusterops.DataOf(ctx, d.client, "")
	if err != nil {
		return err
	}
	question := "All existing data is lost when joining a cluster, continue? (yes/no) [default=no] "
	d.printIdentity(p, report)
	switch {
	case preseed.Returns(d.server, local, report):
		question = "This server keeps its instances and volumes, and adopts the cluster's configuration, continue? (yes/no) [default=no] "
	case d.server.Environment.ServerClustered && !d.isOnlyMember:
		return d.errNotReplacement(ctx, p)
	case HasKnownData(local) || d.isOnlyMember:
		keys, err := d.ConfirmPlan(ctx, p, report.MemberConfig)
		if err != nil {
			return err
		}
		p.Cluster.MemberConfig, err = d.askMemberConfig(ctx, keys)
		return err
	case report.Replacement && !report.Witness:
		fmt.Fprintf(d.Out, "It replaces the former %s. Storage pools of that member that are on this server's disks are reused with their data,\n"+
			"and an empty source selects the former one. The next question is only about what this server has now.\n", report.Name)
	}
	if d.discardMissing {
		preseed.PrintDiscarded(d.app, report)
	}
	confirmed, err := d.YesNo(ctx, question, false)
	if err != nil {
		return err
	}
	if !confirmed {
		return errors.New("User aborted configuration")
	}
	p.Confirmed = true
	keys := slices.DeleteFunc(slices.Clone(report.MemberConfig), func(k api.ClusterMemberConfigKey) bool {
		return slices.ContainsFunc(report.Entities, func(e api.JoinEntity) bool { return e.Kind == k.Entity && e.Name == k.Name && preseed.Has(local, e) })
	})
	p.Cluster.MemberConfig, err = d.askMemberConfig(ctx, keys)
	return err
}

// errNotReplacement refuses the join of a clustered server that has no replacement token.
func (d *Dialogue) errNotReplacement(ctx context.Context, p *preseed.Preseed) error {
	env := d.server.Environment
	// Without a quorum, this server may have missed a change of its own cluster's certificate.
	diagnosis, err := d.client.Diagnosis(ctx)
	hasQuorum := err == nil && !diagnosis.Stale
	presented, err := cli.ParseCertificate(p.Cluster.ClusterCertificate)
	if hasQuorum && err == nil && client.Fingerprint(presented) != env.CertificateFingerprint {
		return api.Errorf(api.AlreadyClustered, "This server is already clustered, as %q, and %s belongs to another cluster",
			env.ServerName, p.Cluster.ClusterAddress).WithHint("%s", clusterops.LeaveHint)
	}
	return api.Errorf(api.AlreadyClustered, "This server still has the data of member %q, and can only join with a replacement token", env.ServerName).
		WithHint("to rejoin with its instances and volumes, use a token from: incus cluster replace %s. "+
			"To give them up and join another cluster, see: incus admin cluster reset --help", env.ServerName)
}

// printIdentity says under which name the server joins. The name comes from the token, which may be meant for another server.
func (d *Dialogue) printIdentity(p *preseed.Preseed, report *api.JoinReport) {
	fmt.Fprintf(d.Out, "Joining as %s, with the address %s.\n", report.Name, p.Cluster.ServerAddress)
	if own := d.server.Environment.ServerName; p.Token != nil && own != report.Name {
		fmt.Fprintf(d.Out, "That name is from the token; this server is called %s.\n", own)
	}
	if report.Witness {
		fmt.Fprintf(d.Out, "%s joins as a witness: it votes, and has no instances, storage pools, networks or images.\n", report.Name)
	}
}

// joinByToken locates the cluster in the token and runs the preflight check.
func (d *Dialogue) joinByToken(ctx context.Context, p *preseed.Preseed) (*api.JoinReport, error) {
	p.Cluster.ServerName, p.Cluster.ClusterToken = p.Token.ServerName, p.Token.String()
	member, certificate, err := p.FindMember(ctx, d.app, d.client)
	if err != nil {
		return nil, err
	}
	return d.Preflight(ctx, p, member, certificate)
}

// joinByPassword asks for the cluster address, a confirmation of its fingerprint, and the trust password.
func (d *Dialogue) joinByPassword(ctx context.Context, p *preseed.Preseed) (*api.JoinReport, error) {
	name, err := d.AskMemberName(ctx)
	if err != nil {
		return nil, err
	}
	p.Cluster.ServerName = name
	var certificate *x509.Certificate
	member, err := d.Text(ctx, "IP address or FQDN of an existing cluster member (may include port): ", "", func(text string) (err error) {
		if err := cli.ValidateAddress(text); err != nil {
			return err
		}
		certificate, err = d.app.RemoteCertificate(ctx, text)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := d.confirmFingerprint(ctx, client.Fingerprint(certificate)); err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		password, err := d.Secret(ctx, "Cluster trust password: ")
		switch {
		case err != nil:
			return nil, err
		case password == "":
			d.PrintInvalid(errors.New("A trust password or a join token is required"))
			attempt--
			continue
		}
		p.Cluster.ClusterPassword = password
		report, err := d.Preflight(ctx, p, client.CanonicalAddress(member), certificate)
		if !errors.Is(err, api.PasswordWrong) || attempt == maxPasswordAttempts {
			return report, err
		}
		d.PrintInvalid(err)
	}
}

// maxPasswordAttempts limits the password prompts. The cluster enforces its own limit.
const maxPasswordAttempts = 3

// confirmFingerprint prints the fingerprint and asks the user to confirm it.
func (d *Dialogue) confirmFingerprint(ctx context.Context, fingerprint string) error {
	fmt.Fprintf(d.Out, "Cluster fingerprint: %s\n", fingerprint)
	fmt.Fprintln(d.Out, `You can validate this fingerprint by running "incus info" locally on an existing cluster member.`)
	for {
		text, err := d.Line(ctx, "Is this the correct fingerprint? (yes/no/[fingerprint]) [default=no]: ")
		if err != nil {
			return err
		}
		yes, isAnswer := prompt.ParseYesNo(text, false)
		switch {
		case isAnswer && yes, strings.EqualFold(text, fingerprint):
			return nil
		case isAnswer:
			return errors.New("User aborted configuration")
		}
		d.PrintInvalid(errors.New("That is not the fingerprint above"))
	}
}

// Preflight asks member for problems that would prevent the join, and for the required member-specific keys.
func (d *Dialogue) Preflight(ctx context.Context, p *preseed.Preseed, member string, certificate *x509.Certificate) (*api.JoinReport, error) {
	p.Cluster.ClusterAddress, p.Cluster.ClusterCertificate = member, cli.EncodeCertificate(certificate)
	report, err := d.app.Preflight(ctx, member, certificate, api.JoinRequest{
		Token: p.Cluster.ClusterToken, Password: api.Secret(p.Cluster.ClusterPassword), Name: p.Cluster.ServerName,
		Certificate: d.server.Environment.Certificate, Architecture: d.server.Environment.KernelArchitecture,
	})
	if err != nil {
		return nil, err
	}
	if report.NewKey { // the daemon generates a new key, or explains why it cannot
		report.Problems = slices.DeleteFunc(report.Problems, func(p api.Error) bool { return p.Reason == api.CertTaken })
	}
	switch len(report.Problems) {
	case 0:
		return report, nil
	case 1:
		return nil, cli.WithDefaultHint(&report.Problems[0])
	}
	for _, problem := range report.Problems {
		d.app.PrintProblem(&problem)
	}
	return nil, cli.Errorf(api.JoinRefused, "The cluster refuses this server for the %d reasons above", len(report.Problems))
}

// askMemberConfig asks for the value of each member-specific key.
func (d *Dialogue) askMemberConfig(ctx context.Context, keys []api.ClusterMemberConfigKey) ([]api.ClusterMemberConfigKey, error) {
	var given []api.ClusterMemberConfigKey
	for _, key := range keys {
		value, err := d.Line(ctx, "Choose "+key.Description+": ")
		if err != nil {
			return nil, err
		}
		key.Value = value
		given = append(given, key)
	}
	return given, nil
}

// askToken asks for a join token and returns nil if the user has none. The token itself is accepted as the first
// answer, as in Incus 7.3.
func (d *Dialogue) askToken(ctx context.Context) (*api.ClusterMemberJoinToken, error) {
	for {
		text, err := d.Token(ctx, "Do you have a join token? (yes/no/[token]) [default=no]: ")
		if err != nil {
			return nil, err
		}
		yes, isAnswer := prompt.ParseYesNo(text, false)
		switch {
		case isAnswer && !yes:
			return nil, nil
		case isAnswer:
			return d.readToken(ctx)
		}
		token, err := api.ParseJoinToken(text)
		if err == nil {
			return token, nil
		}
		d.PrintInvalid(err)
	}
}

// readToken prompts until the answer is a valid token.
func (d *Dialogue) readToken(ctx context.Context) (*api.ClusterMemberJoinToken, error) {
	for {
		text, err := d.Token(ctx, "Please provide join token: ")
		if err != nil {
			return nil, err
		}
		token, err := api.ParseJoinToken(text)
		if err == nil {
			return token, nil
		}
		d.PrintInvalid(err)
	}
}
