package api

import (
	"context"
	"errors"
	"strings"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/config/support"
	"incusd/internal/doctor/findings"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
	"incusd/internal/workload/entities"
)

// clusterGet says whether this server is clustered: GET /1.0/cluster. Clients ask this before every other call about
// the cluster, so it is answered from stale data, too.
func (s *Server) clusterGet(c *call, view *raftstore.View) (reply, error) {
	cluster := api.Cluster{MemberConfig: entities.MemberConfig(view, s.cfg.Store.ID())}
	// The keys name networks, which only a joining server needs, unless it joins as a witness.
	if claimed, ok := view.TokenByClaim(c.caller.fingerprint); c.caller.kind == RestrictedClient || c.caller.kind == Joiner && ok && claimed.Witness {
		cluster.MemberConfig = []api.ClusterMemberConfigKey{}
	}
	if m, ok := s.self(view); ok && view.Cluster().Enabled {
		cluster.ServerName, cluster.Enabled = m.Name, true
	}
	return ok(view, cluster).tag(cluster), nil
}

// clusterPut bootstraps a cluster, joins one or leaves one: PUT /1.0/cluster. Mistakes that can be seen in advance
// are refused at once; the rest runs as an operation.
func (s *Server) clusterPut(c *call, req api.ClusterPut) (reply, error) {
	if c.isStandIn() { // this route ignores target=
		return reply{}, s.errStandIn().WithHint("run the command on the member's host")
	}
	joins := req.ClusterAddress != "" || req.ClusterToken != ""
	if err := req.CheckKeepData(); err != nil {
		return reply{}, err
	}
	if !req.Enabled {
		return s.leave(c, &req)
	}
	if err := checkName(&req); err != nil {
		return reply{}, err
	}
	if s.isMember() {
		_, err := s.read(c.Context())
		if joins && (errors.Is(err, api.MemberRemoved) || s.mayReturn(req.ClusterToken, err == nil) || s.mayMerge(&req)) {
			return s.join(c, req) // the join decides whether this server may give up its replica
		}
		if errors.Is(err, api.MemberRemoved) {
			return reply{}, err
		}
		if req.KeepData { // a repeated request gets the failures of an interrupted one
			if err := s.cfg.FinishJoin(c.Context()); err != nil {
				return reply{}, err
			}
		}
		return reply{}, s.errAlreadyClustered(&req)
	}
	if joins {
		return s.join(c, req)
	}
	return s.bootstrap(c, req.ServerName)
}

// mayReturn reports whether a join with that token may be the return of this member to a recovered or restored cluster.
// With a quorum, that requires a token that this cluster has not issued, but that names its certificate: a restored
// cluster has the same one.
func (s *Server) mayReturn(text string, hasQuorum bool) bool {
	if s.cfg.Store.Excluded() != nil {
		return true
	}
	token, err := api.ParseJoinToken(text)
	if err != nil {
		return false
	}
	view, hash := s.cfg.Store.Local(), tokens.Hash(token.Secret)
	if self, ok := s.self(view); ok && self.Token == hash {
		return false
	}
	_, issued := view.Token(hash)
	_, fingerprint := s.cfg.Certificate()
	return !hasQuorum || !issued && token.Fingerprint == fingerprint
}

// leave makes this server a standalone one. The last member of a cluster keeps what it has; any other is first
// removed from the cluster.
func (s *Server) leave(c *call, req *api.ClusterPut) (reply, error) {
	if req.ServerName != "" {
		return reply{}, api.Errorf(api.BadRequest, "ServerName must be empty when disabling clustering")
	}
	return empty, s.cfg.Members.Leave(c.Context(), c.caller.requestor())
}

// checkName finds the name under which this server becomes a member. A token has that name in it. Names are written
// into URLs and certificates, so every character is checked.
func checkName(req *api.ClusterPut) error {
	if req.ClusterToken != "" {
		token, err := api.ParseJoinToken(req.ClusterToken)
		if err != nil {
			return err
		}
		if err := token.CheckName(req.ServerName); err != nil {
			return err
		}
		req.ServerName = token.ServerName
	}
	switch {
	case req.ServerName == "":
		return api.Errorf(api.BadRequest, "ServerName is required when enabling clustering")
	case strings.HasPrefix(req.ServerName, "@"):
		return api.Errorf(api.NameInvalid, `ServerName may not start with "@"`)
	}
	return api.ValidateMemberName(req.ServerName)
}

// isMember reports whether this server is a full member of a cluster. While a join is not finished it is not, and the
// same request continues that join.
func (s *Server) isMember() bool {
	view := s.cfg.Store.Local()
	m, ok := s.self(view)
	return ok && m.State == state.MemberActive && view.Cluster().Enabled
}

// bootstrap makes this server the first member of a new cluster.
func (s *Server) bootstrap(c *call, name string) (reply, error) {
	address, err := config.FormingAddress(s.settings())
	if err != nil {
		return reply{}, err
	}
	s.warnAboutAddress(c, address)
	requestor := c.caller.requestor()
	return s.form("Creating bootstrap node", "bootstrap_progress", func(ctx context.Context, op *operations.Op, progress func(string)) error {
		if err := s.cfg.Bootstrap(ctx, name, requestor, progress); err != nil {
			return err
		}
		pem, _ := s.cfg.Certificate()
		op.SetMetadata(map[string]any{"certificate": pem})
		return nil
	})
}

// JoinOperation is the description of the operation that joins a cluster.
const JoinOperation = "Joining cluster"

// join makes this server a member of an existing cluster.
func (s *Server) join(c *call, req api.ClusterPut) (reply, error) {
	if err := s.checkJoin(&req); err != nil {
		return reply{}, err
	}
	s.warnAboutAddress(c, req.ServerAddress)
	requestor := c.caller.requestor()
	return s.form(JoinOperation, "join_progress", func(ctx context.Context, _ *operations.Op, progress func(string)) error {
		return s.cfg.Join(ctx, req, requestor, progress)
	})
}

// checkJoin checks a request to join, as far as this server can do it alone: there must be a certificate or token of
// the cluster, and an address that other members can reach here.
func (s *Server) checkJoin(req *api.ClusterPut) error {
	listen := config.Get(s.settings(), config.ClusterAddress)
	if s.cfg.Store.Local().Cluster().Enabled {
		listen = "" // the address of the former membership: the join replaces it, and nothing else can without a quorum
	}
	if req.ClusterCertificate == "" && req.ClusterToken == "" {
		return api.Errorf(api.BadRequest, "No target cluster member certificate provided")
	}
	if req.ClusterCertificate != "" {
		if _, err := trust.ParseCertificate(req.ClusterCertificate); err != nil {
			return err
		}
	}
	if req.ServerAddress == "" {
		return api.Errorf(api.BadRequest, "No server address provided for this member")
	}
	address := config.CanonicalAddress(req.ServerAddress, config.DefaultPort)
	if err := config.ValidateListenAddress(address, config.AddressOptions{AllowDNS: true}); err != nil {
		return api.Errorf(api.AddressInvalid, "Invalid server address %q: %v", req.ServerAddress, err)
	}
	if listen != "" && !config.Covers(listen, address) {
		return api.Errorf(api.AddressInvalid, "Server address %q is not covered by %q from %q", req.ServerAddress, listen, config.ClusterAddress).
			WithHint("join with a covered address, or change the setting first: incus config set cluster.https_address=%s", address)
	}
	return nil
}

// warnAboutAddress warns if the kernel will remove the address that this server takes as a member.
func (s *Server) warnAboutAddress(c *call, address string) {
	if temporary := s.cfg.Addresses.Temporary(c.Context(), config.CanonicalAddress(address, config.DefaultPort)); temporary != nil {
		support.Warn(c.Context(), []string{temporary.Cause + "; this member would then be unreachable, so " + findings.ReplaceAddress(temporary)})
	}
}

// settings returns the configuration as this member alone knows it.
func (s *Server) settings() map[string]string {
	return s.cfg.Settings.Effective(s.cfg.Store.Local())
}

// form runs the operation by which this server becomes a member. Only one can run at a time. Its progress is in the
// operation's metadata under key, where clients look for it.
func (s *Server) form(description, key string, work func(context.Context, *operations.Op, func(string)) error) (reply, error) {
	if !s.forming.CompareAndSwap(false, true) {
		return reply{}, api.Errorf(api.JoinRunning, "Another bootstrap or join is running on this server")
	}
	op, err := s.cfg.Operations.Run(description, map[string][]string{"cluster": nil}, false, func(ctx context.Context, op *operations.Op) error {
		defer s.forming.Store(false)
		return work(ctx, op, func(text string) { op.SetMetadata(map[string]any{key: text}) })
	})
	if err != nil {
		s.forming.Store(false)
		return reply{}, err
	}
	return accepted(op.API()), nil
}

// clustered passes view on, or fails with NotClustered. Calls about members make no sense without a cluster.
func clustered(view *raftstore.View, err error) (*raftstore.View, error) {
	if err != nil {
		return nil, err
	}
	if !view.Cluster().Enabled {
		return nil, api.Errorf(api.NotClustered, "This server is not clustered")
	}
	return view, nil
}

// unlessStale returns missing, or why view is stale: then the object may exist all the same. A client that is
// told that something does not exist acts on it.
func unlessStale(view *raftstore.View, missing *api.Error) error {
	if view.Stale == nil {
		return missing
	}
	if view.HasQuorum() {
		return api.Errorf(api.MemberBehind, "This member is behind the cluster, and cannot confirm that the object exists (%s)", missing.Message).
			WithHint("%s", view.Stale.Outdated.NextStep())
	}
	return api.Errorf(api.NoQuorum, "No quorum: this member cannot confirm that the object exists (%s)", missing.Message)
}
