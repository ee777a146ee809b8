package join

import (
	"context"
	"errors"
	"net/http"

	"incusd/api"
	"incusd/internal/membership"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// NewRemote returns the member at address. way must lead to that member.
func NewRemote(address string, way *peer.Transport) Cluster { return &remote{address, way} }

// remote calls a member by its REST API.
type remote struct {
	address string
	way     *peer.Transport
}

func (c *remote) Preflight(ctx context.Context, req api.JoinRequest) (*api.JoinReport, error) {
	var out api.JoinReport
	return &out, c.post(ctx, "/internal/cluster/join/preflight", req, &out)
}

func (c *remote) Claim(ctx context.Context, req api.CertificatesPost) error {
	return c.post(ctx, "/1.0/certificates", req, nil)
}

func (c *remote) Admit(ctx context.Context, req membership.AdmitRequest) (*membership.Admission, error) {
	var out membership.Admission
	return &out, c.post(ctx, "/internal/cluster/join/admit", req, &out)
}

func (c *remote) Abort(ctx context.Context, id string) (state.AbortResult, error) {
	var out state.AbortResult
	return out, c.post(ctx, "/internal/cluster/join/abort", map[string]string{"id": id}, &out)
}

// post makes a call. It returns a refusal exactly as the cluster gave it.
func (c *remote) post(ctx context.Context, path string, body, out any) error {
	err := peer.Do(ctx, c.way, peer.Call{Method: http.MethodPost, Address: c.address, Path: path, Body: body}, out)
	if broken := new(peer.ConnectionError); errors.As(err, &broken) {
		return api.Errorf(api.Unavailable, "%v", err)
	}
	return err
}
