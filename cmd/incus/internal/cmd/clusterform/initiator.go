package clusterform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/dialogue"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/prompt"
	"incusd/cmd/incus/internal/session"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// An initiator opens the session, selects the joiners, bootstraps the cluster if necessary, and admits them.
type initiator struct {
	*participant
	session *session.Host
	prompt  *prompt.Prompter
	// expect lists the servers to admit without prompting. If it is nil, the user selects them.
	expect []string
	// plan configures a new cluster. If it is nil, the user is prompted. It is ignored for an existing cluster.
	plan *preseed.Preseed
	// memberConfig holds the member-specific keys, by server name.
	memberConfig map[string][]api.ClusterMemberConfigKey
	// mesh enables the mesh after the joins, also in an existing cluster, so that a repeated command completes an interrupted one.
	mesh bool
	// importing admits the servers with data one at a time, because the plan of each depends on the others' objects.
	importing sync.Mutex
}

// A joinResult is the outcome of one server's join.
type joinResult struct {
	name string
	err  error
}

func (h *initiator) run(ctx context.Context) error {
	missing, err := h.missing(ctx)
	if err != nil {
		return err
	}
	if h.cluster.Enabled && h.expect != nil && len(missing) == 0 {
		h.app.Noticef("All of them are members already.")
		return h.enableMesh(ctx)
	}
	if err := h.open(ctx); err != nil {
		return err
	}
	reason := "The session at " + h.name + " has ended."
	defer func() { h.session.Close(reason) }()
	h.printInstructions()

	var results []joinResult
	if h.expect != nil {
		results, err = h.admitExpected(ctx, missing)
	} else {
		results, err = h.admitChosen(ctx)
	}
	if err != nil {
		reason = fmt.Sprintf("%s could not form the cluster: %v.", h.name, err)
		return err
	}
	meshErr := h.enableMesh(ctx)
	if err := h.report(ctx, results); err != nil {
		if meshErr != nil {
			h.app.PrintProblem(api.AsError(meshErr))
		}
		return err
	}
	return meshErr
}

// enableMesh enables the mesh if that was requested. It comes last, so that one check covers all pairs of servers.
func (h *initiator) enableMesh(ctx context.Context) error {
	if !h.mesh {
		return nil
	}
	h.app.Noticef("Enabling the mesh …")
	err := preseed.EnableMesh(ctx, h.client)
	if err != nil {
		h.app.Warnf("the cluster is formed, but its mesh is not confirmed; fix the cause below, then run: incus config set cluster.mesh=true")
	}
	return err
}

// missing returns the expected servers that are not members yet.
func (h *initiator) missing(ctx context.Context) ([]string, error) {
	members := []string{h.name}
	if h.cluster.Enabled {
		var err error
		if members, err = cli.MemberNames(ctx, h.client, nil); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(slices.Clone(h.expect), func(name string) bool {
		return slices.ContainsFunc(members, func(m string) bool { return strings.EqualFold(m, name) })
	}), nil
}

// open opens the session on this server's cluster address.
func (h *initiator) open(ctx context.Context) (err error) {
	if h.passphrase == "" {
		if h.passphrase, err = session.NewPassphrase(); err != nil {
			return err
		}
	}
	host, _, err := net.SplitHostPort(h.address)
	if err != nil {
		return err
	}
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return api.Errorf(api.AddressInvalid, "The address of this server: %v", err)
	}
	h.session, err = session.Open(found[0].String(), h.passphrase, func(from string) {
		h.app.Warnf("a server at %s tried a wrong passphrase", from)
	})
	return err
}

// printInstructions prints the command to run on the other servers, or only the passphrase with --quiet.
func (h *initiator) printInstructions() {
	if h.app.Quiet {
		fmt.Fprintln(h.app.Stdout, h.passphrase)
		return
	}
	fmt.Fprintf(h.app.Stdout, "On the other servers, run:   incus cluster form %q\n", h.passphrase)
	h.app.Noticef("If they cannot discover this server, add:   --initiator-address %s", h.sessionAddress())
}

// sessionAddress returns the session's address in the form for --initiator-address.
func (h *initiator) sessionAddress() string {
	host, port, err := net.SplitHostPort(h.session.Address())
	if err == nil && port == strconv.Itoa(session.Port) {
		return host
	}
	return h.session.Address()
}

// admitExpected bootstraps the cluster immediately and admits each expected server as it connects. A server that fails
// may retry while others are still pending.
func (h *initiator) admitExpected(ctx context.Context, missing []string) ([]joinResult, error) {
	if err := h.bootstrap(ctx, h.plan); err != nil {
		return nil, err
	}
	deadline := time.After(h.timeout)
	ended, joining := make(chan joinResult, len(missing)), map[string]bool{}
	results := map[string]error{}
	poll := time.NewTicker(time.Second)
	defer poll.Stop()
	for len(joining) > 0 || len(results) < len(missing) {
		for _, g := range h.session.Guests() {
			at := slices.IndexFunc(missing, func(name string) bool { return strings.EqualFold(name, g.Name) })
			switch {
			case g.Admitted || g.Gone || at >= 0 && joining[missing[at]]:
			case at < 0 && slices.ContainsFunc(h.expect, func(name string) bool { return strings.EqualFold(name, g.Name) }):
				_ = h.session.Admit(g, session.Admission{}) // already a member, possibly without knowing it yet
			case at < 0:
				h.session.Dismiss(g, fmt.Sprintf("%s is not expected in this session.", g.Name))
			default:
				joining[missing[at]] = true
				go func() { ended <- joinResult{missing[at], h.admit(ctx, g)} }()
			}
		}
		select {
		case <-h.session.Changed():
		case r := <-ended:
			delete(joining, r.name)
			if earlier, known := results[r.name]; !known || earlier != nil { // a second server of that name undoes no success
				results[r.name] = r.err
			}
		case <-poll.C: // a previous attempt may still complete in the daemon
			if err := h.recordJoined(ctx, missing, joining, results); err != nil {
				return nil, err
			}
		case <-deadline:
			for _, name := range missing {
				if _, known := results[name]; !known && !joining[name] {
					results[name] = api.Errorf(api.Timeout, "it did not connect within %v", h.timeout)
				}
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	var out []joinResult
	for _, name := range missing {
		out = append(out, joinResult{name, results[name]})
	}
	return out, nil
}

// recordJoined records success for servers that became members without being admitted by this command.
func (h *initiator) recordJoined(ctx context.Context, missing []string, joining map[string]bool, results map[string]error) error {
	members, err := cli.MemberNames(ctx, h.client, nil)
	for _, name := range missing {
		if _, known := results[name]; !known && !joining[name] && slices.Contains(members, name) {
			h.app.Noticef("%s: is a member", name)
			results[name] = nil
		}
	}
	return err
}

// admitChosen lets the user select servers, prompts for the configuration, and admits them.
func (h *initiator) admitChosen(ctx context.Context) ([]joinResult, error) {
	h.prompt = h.app.Prompter()
	chosen, err := h.choose(ctx)
	if err != nil {
		return nil, err
	}
	if h.cluster.Enabled {
		err = h.askMemberConfig(ctx, chosen)
	} else {
		h.plan, err = h.askPreseed(ctx, chosen)
	}
	if err != nil {
		return nil, err
	}
	if err := h.bootstrap(ctx, h.plan); err != nil {
		return nil, err
	}
	results := make([]joinResult, len(chosen))
	var joining sync.WaitGroup
	for i, g := range chosen {
		joining.Go(func() { results[i] = joinResult{g.Name, h.admit(ctx, g)} })
	}
	joining.Wait()
	return results, nil
}

// choose lists connecting servers until the user confirms the selection.
func (h *initiator) choose(ctx context.Context) ([]session.Guest, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, h.timeout, api.Errorf(api.Timeout, "No selection was confirmed within %v", h.timeout))
	defer cancel()
	out := h.app.Stdout
	fmt.Fprintln(out, "Waiting for servers …        (Enter: continue with the marked servers; type a name to mark or unmark it)")
	type answer struct {
		text string
		err  error
	}
	answers := make(chan answer)
	next := func() {
		text, err := h.prompt.Line(ctx, "")
		select {
		case answers <- answer{text, err}:
		case <-ctx.Done():
		}
	}
	go next()
	shown, unmarked := map[string]session.Guest{}, map[string]bool{}
	for {
		guests := h.session.Guests()
		h.showChanges(shown, guests, unmarked)
		select {
		case <-h.session.Changed():
		case a := <-answers:
			if a.err != nil {
				return nil, a.err
			}
			if a.text != "" {
				h.toggle(a.text, guests, unmarked)
				go next()
				continue
			}
			marked := slices.DeleteFunc(h.session.Guests(), func(g session.Guest) bool { return unmarked[g.Name] || g.Gone })
			if len(marked) > 0 || !h.cluster.Enabled {
				return marked, nil
			}
			fmt.Fprintln(h.app.Stderr, "No server is selected.")
			go next()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// showChanges prints a line for each server that has connected or disconnected.
func (h *initiator) showChanges(shown map[string]session.Guest, guests []session.Guest, unmarked map[string]bool) {
	present := map[string]bool{}
	for _, g := range guests {
		present[g.Name] = true
		if before, known := shown[g.Name]; !known || before.Address != g.Address {
			h.show(g, unmarked)
		}
		shown[g.Name] = g
	}
	for name := range shown {
		if !present[name] {
			fmt.Fprintf(h.app.Stdout, "      %s disconnected\n", name)
			delete(shown, name)
		}
	}
}

func (h *initiator) show(g session.Guest, unmarked map[string]bool) {
	mark := "x"
	if unmarked[g.Name] {
		mark = " "
	}
	disks := textfmt.Count(len(g.Disks), "empty disk")
	host, _, err := net.SplitHostPort(g.Address)
	if err != nil {
		host = g.Address
	}
	fmt.Fprintf(h.app.Stdout, "  [%s] %-15s %-15s %s\n", mark, sanitize(g.Name), sanitize(host), disks)
}

func (h *initiator) toggle(name string, guests []session.Guest, unmarked map[string]bool) {
	at := slices.IndexFunc(guests, func(g session.Guest) bool { return strings.EqualFold(g.Name, name) })
	if at < 0 {
		fmt.Fprintf(h.app.Stderr, "No server named %q has connected.\n", name)
		return
	}
	unmarked[guests[at].Name] = !unmarked[guests[at].Name]
	h.show(guests[at], unmarked)
}

// askPreseed prompts for storage and networks, once for all servers.
func (h *initiator) askPreseed(ctx context.Context, chosen []session.Guest) (*preseed.Preseed, error) {
	d := dialogue.New(h.app, h.prompt, h.client, h.server)
	if profile, _, err := h.client.Profile(ctx, api.DefaultProfile); err == nil { // it only selects default answers
		d.InUse = profile.Devices
	}
	p := &preseed.Preseed{}
	root, err := d.AskStorage(ctx, p, true)
	if err != nil {
		return nil, err
	}
	nic, err := d.AskNetwork(ctx, p, false)
	if err != nil {
		return nil, err
	}
	p.AddDevices(root, nic)
	if err := h.askSources(ctx, p, chosen); err != nil {
		return nil, err
	}
	return p, h.askOverlay(ctx, p)
}

const overlayQuestion = "Connect the bridge across all servers? This overlay is encrypted, and uses UDP at the servers' port (yes/no) "

// askOverlay offers to turn a new bridge into an overlay, which is the default unless the servers share one host. It is the last
// question, and the end of the input declines it, so that scripts need not answer it.
func (h *initiator) askOverlay(ctx context.Context, p *preseed.Preseed) error {
	fallback := "yes"
	if preseed.IsLoopback(h.address) {
		fallback = "no"
	}
	for i, bridge := range p.Networks {
		connect, err := h.prompt.YesNo(ctx, overlayQuestion+"[default="+fallback+"]: ", fallback == "yes")
		switch {
		case errors.Is(err, prompt.ErrInputEnded):
			fmt.Fprintln(h.app.Stdout)
		case err != nil:
			return err
		case connect:
			bridge.Config["bridge.mode"] = "overlay"
			p.Networks[i].Optional = true
		}
	}
	return nil
}

// askSources prompts for each server's source of each new pool, where it may differ between servers.
func (h *initiator) askSources(ctx context.Context, p *preseed.Preseed, chosen []session.Guest) error {
	for _, pool := range p.StoragePools {
		source := pool.Config["source"]
		if source == "" {
			continue
		}
		for _, g := range chosen {
			key := api.ClusterMemberConfigKey{Entity: "storage-pool", Name: pool.Name, Key: "source", Value: source}
			if source == filepath.Join(h.app.StateDir(), "storage-pools", pool.Name) {
				h.addMemberKey(g, key) // the same directory on every server
			} else if err := h.askKey(ctx, g, key); err != nil {
				return err
			}
		}
	}
	return nil
}

// askMemberConfig prompts for each new server's member-specific keys of the existing pools and networks.
func (h *initiator) askMemberConfig(ctx context.Context, chosen []session.Guest) error {
	for _, g := range chosen {
		token, err := h.client.CreateJoinToken(ctx, g.Name)
		if err != nil {
			return err
		}
		address, certificate, err := h.app.FindMember(ctx, &token.ClusterMemberJoinToken)
		if err != nil {
			return err
		}
		// Only the keys matter here; the joining server reports its own preflight problems.
		report, err := h.app.Preflight(ctx, address, certificate, api.JoinRequest{Token: token.String(), Name: g.Name})
		if err != nil {
			return err
		}
		for _, key := range report.MemberConfig {
			if err := h.askKey(ctx, g, key); err != nil {
				return err
			}
		}
	}
	return nil
}

// askKey prompts for one server's value of a key. For a disk, the default is the server's first empty disk.
func (h *initiator) askKey(ctx context.Context, g session.Guest, key api.ClusterMemberConfigKey) error {
	question := fmt.Sprintf("%s: %s of the %s %q", sanitize(g.Name), key.Key, strings.ReplaceAll(key.Entity, "-", " "), key.Name)
	fallback := key.Value
	if key.Entity == "storage-pool" && key.Key == "source" && len(g.Disks) > 0 && (fallback == "" || strings.HasPrefix(fallback, "/dev/")) {
		known := cli.NamesOf(g.Disks, func(disk session.Disk) string { return sanitize(disk.Path) + " " + textfmt.Size(disk.Size) })
		question += " (empty: " + strings.Join(known, ", ") + ")"
		if fallback != "" {
			fallback = sanitize(g.Disks[0].Path)
		}
	}
	value, err := h.prompt.Text(ctx, question+" [default="+fallback+"]: ", fallback, func(string) error { return nil })
	if err != nil {
		return err
	}
	key.Value = value
	if value != "" {
		h.addMemberKey(g, key)
	}
	return nil
}

func (h *initiator) addMemberKey(g session.Guest, key api.ClusterMemberConfigKey) {
	if h.memberConfig == nil {
		h.memberConfig = map[string][]api.ClusterMemberConfigKey{}
	}
	h.memberConfig[g.Name] = append(h.memberConfig[g.Name], key)
}

// bootstrap creates the cluster on this server, unless it is already a member.
func (h *initiator) bootstrap(ctx context.Context, plan *preseed.Preseed) error {
	if h.cluster.Enabled {
		return nil
	}
	p := *cmp.Or(plan, &preseed.Preseed{})
	p.Cluster = &preseed.Cluster{}
	p.Cluster.ServerName, p.Cluster.Enabled, p.Cluster.ServerAddress = h.name, true, h.address
	if p.Config["core.https_address"] == "" {
		p.Config = preseed.MergeConfig(p.Config, api.ConfigMap{"core.https_address": h.address})
	}
	h.app.Noticef("%s forms the cluster …", h.name)
	return preseed.Bootstrap(ctx, h.app, h.client, &p)
}

// admit issues a join token for a server and waits for the outcome of its join.
func (h *initiator) admit(ctx context.Context, g session.Guest) error {
	if g.KeepsData {
		h.importing.Lock()
		defer h.importing.Unlock()
	}
	token, err := h.client.CreateJoinToken(ctx, g.Name)
	switch {
	case errors.Is(err, api.NameTaken) && h.isMember(ctx, g.Name): // by this server's previous attempt, or by another server
		if err := h.session.Admit(g, session.Admission{}); err != nil {
			return err
		}
		return h.waitForJoin(ctx, g.Name)
	case err != nil:
		h.session.Dismiss(g, fmt.Sprintf("%s could not issue a join token: %v.", h.name, err))
		return err
	}
	admission := session.Admission{Token: token.String(), MemberConfig: h.memberConfig[g.Name]}
	if err := h.session.Admit(g, admission); err != nil {
		return fmt.Errorf("it disconnected: %w", errors.Join(err, h.client.CancelOperation(ctx, token.Operation)))
	}
	return h.waitForJoin(ctx, g.Name)
}

// isMember reports whether the cluster has a member with exactly that name.
func (h *initiator) isMember(ctx context.Context, name string) bool {
	members, err := cli.MemberNames(ctx, h.client, nil)
	return err == nil && slices.Contains(members, name)
}

// waitForJoin prints a server's progress until its join finishes.
func (h *initiator) waitForJoin(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, cli.OperationTimeout, cli.Errorf(api.OutcomeUnknown, "its join did not finish within %v", cli.OperationTimeout))
	defer cancel()
	printed := 0
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()
	for {
		guests := h.session.Guests()
		at := slices.IndexFunc(guests, func(g session.Guest) bool { return g.Name == name && g.Admitted })
		if at < 0 {
			return h.pollMembership(ctx, name) // it has reconnected
		}
		g := guests[at]
		for _, text := range g.Progress[min(printed, len(g.Progress)):] {
			h.app.Noticef("%s: %s", name, sanitize(text))
		}
		printed = len(g.Progress)
		switch {
		case g.Result != nil && g.Result.Error == "":
			h.app.Noticef("%s: is a member", name)
			return nil
		case g.Result != nil:
			return api.Errorf(api.JoinRefused, "%s", sanitize(g.Result.Error)).WithHint("%s", sanitize(g.Result.Hint))
		case g.Gone:
			return h.pollMembership(ctx, name)
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// pollMembership waits for a server whose command exited without a result to become a member. Its daemon continues the
// join.
func (h *initiator) pollMembership(ctx context.Context, name string) error {
	deadline := time.After(20 * time.Second)
	for {
		if members, err := cli.MemberNames(ctx, h.client, nil); err == nil && slices.Contains(members, name) {
			h.app.Noticef("%s: is a member", name)
			return nil
		}
		select {
		case <-time.After(500 * time.Millisecond):
		case <-deadline:
			return api.Errorf(api.OutcomeUnknown, "its command was interrupted before the join finished")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// report prints the members, then the cause and remedy for each server that failed to join.
func (h *initiator) report(ctx context.Context, results []joinResult) error {
	if !h.app.Quiet {
		if err := h.showMembers(ctx); err != nil {
			return err
		}
	}
	var failed []string
	for _, r := range results {
		if r.err != nil {
			failed = append(failed, r.name)
			h.app.PrintProblem(api.Errorf(api.AsError(r.err).Reason, "%s did not join: %v", r.name, r.err).WithHint("%s", api.AsError(r.err).NextStep()))
		}
	}
	if len(failed) == 0 {
		return nil
	}
	names := strings.Join(failed, ",")
	return api.Errorf(api.JoinRefused, "%d of %d servers did not join: %s", len(failed), len(results), names).
		WithHint("fix the cause, then add them: incus cluster form --expect %s", names)
}

func (h *initiator) showMembers(ctx context.Context) error {
	members, err := h.client.Members(ctx, "")
	if err != nil {
		return err
	}
	list, err := listing.NewFunc(listing.Flags{Format: table.Table, Columns: "nurafdsm", Optional: "afdu"}, clusterops.MemberColumns)
	if err != nil {
		return err
	}
	return list.Print(h.app, members)
}

// sanitize replaces non-printable characters in text received from another server.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if strconv.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}
