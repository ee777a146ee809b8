package api

import (
	"net/http"
	"time"

	"incusd/api"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/shared/buildinfo"
)

// buildGet says which version this daemon is: GET /internal/build. GET /1.0 has the version of the protocol.
func (s *Server) buildGet(*call) (reply, error) {
	return reply{metadata: api.ServerBuild{Version: buildinfo.Version()}}, nil
}

// readyTime limits how long readyGet waits for the leader, on a fast network.
const readyTime = time.Second

// readyGet reports whether the daemon has started and can make changes: GET /internal/ready. Programs wait for this
// when a host starts, and must not fail because the other hosts start later.
func (s *Server) readyGet(c *call) (reply, error) {
	if s.cfg.Daemon.Stopping() {
		return reply{}, api.Errorf(api.ShuttingDown, "Daemon is shutting down")
	}
	select {
	case <-s.cfg.Daemon.Started():
	default:
		return reply{}, api.Errorf(api.Unavailable, "Daemon not ready yet")
	}
	ctx, cancel := raftstore.Timeout{Least: readyTime, RoundTrips: 8}.Start(c.Context(), s.cfg.Store.RoundTrip)
	defer cancel()
	if _, err := s.cfg.Store.Read(ctx); err != nil {
		why := api.AsError(err)
		return reply{}, api.Errorf(why.Reason, "Daemon not ready yet: %s", why.Message).WithHint("%s", why.NextStep())
	}
	select {
	case <-s.cfg.Daemon.Ready():
	case <-ctx.Done():
		return reply{}, api.Errorf(api.Unavailable, "Daemon not ready yet")
	}
	// The reason is not ShuttingDown, which tells "incus admin shutdown" that this daemon has yet to exit.
	if s.cfg.HostStopping != nil && s.cfg.HostStopping() {
		return reply{}, api.Errorf(api.Unavailable, "The host is shutting down")
	}
	return empty, nil
}

// shutdownPut stops the daemon: PUT /internal/shutdown. It answers when the operations have ended.
func (s *Server) shutdownPut(c *call) (reply, error) {
	force, err := boolean(c, "force")
	if err != nil {
		return reply{}, err
	}
	c.caller.record.Started()
	if err := s.cfg.Daemon.Shutdown(c.Context(), force); err != nil {
		return reply{}, err
	}
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		if err := s.write(w, r, reply{metadata: api.ShutdownResult{Activated: s.cfg.Activated}}); err != nil {
			s.fail(w, r, err)
		}
	}}, nil
}

// addressPut moves this member to another address: PUT /internal/cluster/address.
func (s *Server) addressPut(c *call, req api.ClusterAddressPut) (reply, error) {
	s.warnAboutAddress(c, req.Address)
	return empty, s.cfg.Daemon.SetAddress(c.Context(), req.Address, req.Force)
}

// addressTrialGet says whether this server could be a member at an address: GET /internal/cluster/address-trial?address=.
func (s *Server) addressTrialGet(c *call) (reply, error) {
	trial, err := s.cfg.Daemon.TryAddress(c.Context(), c.param("address"))
	return reply{metadata: trial}, err
}

// resetPost makes this server an empty standalone one: POST /internal/cluster/reset.
func (s *Server) resetPost(c *call) (reply, error) {
	force, err := boolean(c, "force")
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Reset(c.Context(), force)
}

// joinPreflight tells a server everything that would keep it from joining, and which keys it must give: POST
// /internal/cluster/join/preflight. It changes nothing. The token in the request gives the right to ask, so the same
// limits hold as for redeeming a token.
func (s *Server) joinPreflight(c *call, req api.JoinRequest) (reply, error) {
	report, err := s.preflight(c, req)
	return reply{metadata: report}, err
}

func (s *Server) preflight(c *call, req api.JoinRequest) (*api.JoinReport, error) {
	if req.Token != "" || req.Password == "" { // the password has a limit of its own, for the whole cluster
		if err := s.mayPreflight(c, req.Token); err != nil {
			return nil, err
		}
	}
	return s.cfg.Admission.Preflight(c.Context(), c.caller.fingerprint, c.caller.address, req)
}

// mayPreflight refuses a caller who asks too often with the same token or key.
func (s *Server) mayPreflight(c *call, text string) error {
	if text == "" {
		return s.stepOf(c)
	}
	token, err := api.ParseJoinToken(text)
	if err != nil {
		return err
	}
	return s.useOf(c, token.Secret)
}

// joinAdmit admits a server: POST /internal/cluster/join/admit. The caller must have redeemed a token, and its
// connection proves its key.
func (s *Server) joinAdmit(c *call, req membership.AdmitRequest) (reply, error) {
	if err := s.stepOf(c); err != nil {
		return reply{}, err
	}
	admission, err := s.cfg.Admission.Admit(c.Context(), c.caller.fingerprint, req)
	return reply{metadata: admission}, err
}

// abortRequest is the body of POST /internal/cluster/join/abort.
type abortRequest struct {
	// ID is the ID of the admission; "" if there was none.
	ID string `json:"id"`
}

// joinAbort ends the caller's own join: POST /internal/cluster/join/abort. The answer says whether the server had
// become a member before; then it stays one. A caller with any key may ask: a server whose join the cluster has
// forgotten must learn that, and the answer is only about its own key.
func (s *Server) joinAbort(c *call) (reply, error) {
	if c.caller.fingerprint == "" {
		return reply{}, api.NotAuthorized
	}
	req, err := decode[abortRequest](c)
	if err != nil {
		return reply{}, err
	}
	if err := s.stepOf(c); err != nil {
		return reply{}, err
	}
	result, err := s.cfg.Admission.Abort(c.Context(), c.caller.fingerprint, req.ID)
	return reply{metadata: result}, err
}
