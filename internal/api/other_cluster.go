package api

import (
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// errAlreadyClustered refuses a member's request to bootstrap or join. A request for another cluster is told how this
// server leaves its present one.
func (s *Server) errAlreadyClustered(req *api.ClusterPut) error {
	view := s.cfg.Store.Local()
	self, isMember := s.self(view)
	if !isMember || !s.namesOtherCluster(view, req, self.Token) {
		return api.Errorf(api.AlreadyClustered, "This server is already clustered")
	}
	const text = "This server is already clustered, and the %s belongs to another cluster: this server is %s"
	credential := "token"
	if req.ClusterToken == "" {
		credential = "certificate"
	}
	if len(view.Members()) == 1 {
		return api.Errorf(api.AlreadyClustered, text, credential, "the only member of its own, as "+self.Name).
			WithHint("to join with its data, run incus admin init, or set keep_data: true in the cluster section of the preseed; " +
				"otherwise first run incus admin cluster disable")
	}
	leave := "incus admin cluster disable"
	if data := view.DataOf(self.ID); len(data.Instances)+len(data.Volumes) > 0 {
		leave = "incus cluster remove " + self.Name + " --evacuate"
	}
	return api.Errorf(api.AlreadyClustered, text, credential, "member "+self.Name+" of a cluster with other members").
		WithHint("to join the other cluster, leave this one with %s, and then join again", leave)
}

// mayMerge reports whether req is the join with data of a cluster's only member to another cluster.
func (s *Server) mayMerge(req *api.ClusterPut) bool {
	view := s.cfg.Store.Local()
	self, isMember := s.self(view)
	return req.KeepData && isMember && len(view.Members()) == 1 && s.namesOtherCluster(view, req, self.Token)
}

// namesOtherCluster reports whether req is a join whose token or certificate this cluster does not know. ownToken is the
// hash of the token with which this member has joined.
func (s *Server) namesOtherCluster(view *raftstore.View, req *api.ClusterPut, ownToken string) bool {
	if token, err := api.ParseJoinToken(req.ClusterToken); err == nil {
		hash := tokens.Hash(token.Secret)
		_, issued := view.Token(hash)
		return !issued && hash != ownToken && !s.hasPresented(view, token.Fingerprint)
	}
	cert, err := trust.ParseCertificate(req.ClusterCertificate)
	return err == nil && !s.hasPresented(view, trust.Fingerprint(cert))
}

// hasPresented reports whether fingerprint is that of the cluster's certificate, or of a predecessor that it remembers.
func (s *Server) hasPresented(view *raftstore.View, fingerprint string) bool {
	for _, e := range view.Cluster().Endorsements {
		if cert, err := trust.ParseCertificate(e.Certificate); err == nil && strings.EqualFold(trust.Fingerprint(cert), fingerprint) {
			return true
		}
	}
	_, current := s.cfg.Certificate()
	return strings.EqualFold(current, fingerprint)
}
