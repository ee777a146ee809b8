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
)

// initiator is the first server's part: it opens a session, chooses who comes in, forms the cluster if there is none yet,
// and lets the others join it.
type initiator struct {
	*participant
	session *session.Host
	prompt  *prompt.Prompter
	// expect are the servers that come in without a question; nil lets a person choose.
	expect []string
	// plan is what the cluster gets; nil asks for it. It has no meaning for a cluster that is there.
	plan *preseed.Preseed
	// memberConfig has what is each server's own, by name.
	memberConfig map[string][]api.ClusterMemberConfigKey
}

// A joinResult is how the join of a server has ended.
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
		return nil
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
		reason = fmt.Sprintf("%s could not form the cluster: %v", h.name, err)
		return err
	}
	return h.report(ctx, results)
}

// missing are the expected servers that are no members yet.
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

// open opens the session, on the address at which the others reach this server.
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
		h.app.Warnf("a server at %s has tried another passphrase", from)
	})
	return err
}

// printInstructions says what to do on the other servers. A script reads nothing but the passphrase.
func (h *initiator) printInstructions() {
	if h.app.Quiet {
		fmt.Fprintln(h.app.Stdout, h.passphrase)
		return
	}
	fmt.Fprintf(h.app.Stdout, "On the other servers, run:   incus cluster form %q\n", h.passphrase)
	h.app.Noticef("Where they do not find this server, add:   --initiator-address %s", h.sessionAddress())
}

// sessionAddress is how the session's address is given by hand.
func (h *initiator) sessionAddress() string {
	host, port, err := net.SplitHostPort(h.session.Address())
	if err == nil && port == strconv.Itoa(session.Port) {
		return host
	}
	return h.session.Address()
}

// admitExpected forms the cluster at once, and lets each expected server in as soon as it is there. One that fails may try
// again as long as others are awaited.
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
				_ = h.session.Admit(g, session.Admission{}) // it is a member already, and may not know it yet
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
			results[r.name] = r.err
		case <-poll.C: // an earlier try may go on without a command, and succeed
			if err := h.recordJoined(ctx, missing, joining, results); err != nil {
				return nil, err
			}
		case <-deadline:
			for _, name := range missing {
				if _, known := results[name]; !known && !joining[name] {
					results[name] = api.Errorf(api.Timeout, "it has not asked within %v", h.timeout)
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

// recordJoined notes the success of servers that have become members without having been let in by this command.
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

// admitChosen lets a person choose the servers, asks what the cluster shall have, and lets them in.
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

// choose shows the servers that ask, until a person goes on with those that are marked.
func (h *initiator) choose(ctx context.Context) ([]session.Guest, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, h.timeout, api.Errorf(api.Timeout, "Nobody has gone on within %v", h.timeout))
	defer cancel()
	out := h.app.Stdout
	fmt.Fprintln(out, "Waiting for servers …        (Enter: go on with those marked; a name marks a server, or takes its mark away)")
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
			fmt.Fprintln(h.app.Stderr, "No server is marked yet.")
			go next()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// showChanges prints a line for each server that has come, and for each that has gone.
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
			fmt.Fprintf(h.app.Stdout, "      %s has gone\n", name)
			delete(shown, name)
		}
	}
}

func (h *initiator) show(g session.Guest, unmarked map[string]bool) {
	mark := "x"
	if unmarked[g.Name] {
		mark = " "
	}
	disks := fmt.Sprintf("%d empty disks", len(g.Disks))
	if len(g.Disks) == 1 {
		disks = "1 empty disk"
	}
	host, _, err := net.SplitHostPort(g.Address)
	if err != nil {
		host = g.Address
	}
	fmt.Fprintf(h.app.Stdout, "  [%s] %-15s %-15s %s\n", mark, sanitize(g.Name), sanitize(host), disks)
}

func (h *initiator) toggle(name string, guests []session.Guest, unmarked map[string]bool) {
	at := slices.IndexFunc(guests, func(g session.Guest) bool { return strings.EqualFold(g.Name, name) })
	if at < 0 {
		fmt.Fprintf(h.app.Stderr, "No server called %q has asked.\n", name)
		return
	}
	unmarked[guests[at].Name] = !unmarked[guests[at].Name]
	h.show(guests[at], unmarked)
}

// askPreseed asks the questions about storage and networks, once for all servers.
func (h *initiator) askPreseed(ctx context.Context, chosen []session.Guest) (*preseed.Preseed, error) {
	d := dialogue.New(h.app, h.prompt, h.client, h.server)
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
	return p, h.askSources(ctx, p, chosen)
}

// askSources asks what each server makes its part of a new pool of, where that may differ from server to server.
func (h *initiator) askSources(ctx context.Context, p *preseed.Preseed, chosen []session.Guest) error {
	for _, pool := range p.StoragePools {
		source := pool.Config["source"]
		if source == "" {
			continue
		}
		for _, g := range chosen {
			key := api.ClusterMemberConfigKey{Entity: "storage-pool", Name: pool.Name, Key: "source", Value: source}
			if source == filepath.Join(h.app.StateDir(), "storage-pools", pool.Name) {
				h.addMemberKey(g, key) // a folder that every server has
			} else if err := h.askKey(ctx, g, key); err != nil {
				return err
			}
		}
	}
	return nil
}

// askMemberConfig asks for what is each new server's own in the pools and networks that the cluster has.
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
		// What is in the way of the server is for the server to find out.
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

// askKey asks for a server's value of a key, and offers the server's first empty disk where a disk is wanted.
func (h *initiator) askKey(ctx context.Context, g session.Guest, key api.ClusterMemberConfigKey) error {
	question := fmt.Sprintf("%s: %s of the %s %q", sanitize(g.Name), key.Key, strings.ReplaceAll(key.Entity, "-", " "), key.Name)
	fallback := key.Value
	if key.Entity == "storage-pool" && key.Key == "source" && len(g.Disks) > 0 && (fallback == "" || strings.HasPrefix(fallback, "/dev/")) {
		var known []string
		for _, disk := range g.Disks {
			known = append(known, fmt.Sprintf("%s %s", sanitize(disk.Path), cli.FormatSize(disk.Size)))
		}
		question += " (empty: " + strings.Join(known, ", ") + ")"
		if fallback != "" {
			fallback = sanitize(g.Disks[0].Path)
		}
	}
	value, err := h.prompt.Text(ctx, question+" [default="+fallback+"]: ", fallback, func(string) error { return nil })
	if err != nil {
		return err
	}
	if key.Value = value; value != "" {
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

// bootstrap makes this server the first member of a cluster, unless it is a member.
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

// admit lets a server join with a token of its own, and waits for the outcome.
func (h *initiator) admit(ctx context.Context, g session.Guest) error {
	token, err := h.client.CreateJoinToken(ctx, g.Name)
	switch {
	case errors.Is(err, api.NameTaken): // by an earlier try of this server, or by another one
		if err := h.session.Admit(g, session.Admission{}); err != nil {
			return err
		}
		return h.waitForJoin(ctx, g.Name)
	case err != nil:
		h.session.Dismiss(g, fmt.Sprintf("%s gives no join token: %v.", h.name, err))
		return err
	}
	admission := session.Admission{Token: token.String(), MemberConfig: h.memberConfig[g.Name]}
	if err := h.session.Admit(g, admission); err != nil {
		return fmt.Errorf("it has gone: %w", errors.Join(err, h.client.CancelOperation(ctx, token.Operation)))
	}
	return h.waitForJoin(ctx, g.Name)
}

// waitForJoin tells what a server does, until its join has ended.
func (h *initiator) waitForJoin(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, cli.OperationTimeout, cli.Errorf(api.OutcomeUnknown, "its join has not ended within %v", cli.OperationTimeout))
	defer cancel()
	printed := 0
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()
	for {
		guests := h.session.Guests()
		at := slices.IndexFunc(guests, func(g session.Guest) bool { return g.Name == name && g.Admitted })
		if at < 0 {
			return h.pollMembership(ctx, name) // it has come again, with another connection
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

// pollMembership asks the cluster about a server whose command has ended without a word. Its daemon goes on by itself.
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
			return api.Errorf(api.OutcomeUnknown, "its command was ended before the join was done")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// report shows the members, and names each server that is none, with the cause and the way to add it.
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
		WithHint("when the cause is mended, add them: incus cluster form --expect %s", names)
}

func (h *initiator) showMembers(ctx context.Context) error {
	members, err := h.client.Members(ctx, "")
	if err != nil {
		return err
	}
	list, err := listing.NewFunc(listing.Flags{Format: table.Table, Columns: "nurafdsm"}, clusterops.MemberColumns)
	if err != nil {
		return err
	}
	return list.Print(h.app, members)
}

// sanitize is a text of another server without what would move the cursor or change colours.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if strconv.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}
