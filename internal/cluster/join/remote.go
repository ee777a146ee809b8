package join

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"

	"incusd/api"
	"incusd/internal/cluster/merge"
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

// HeaderRequest has the api.JoinRequest of a PlanRequest, as JSON in base64.
const HeaderRequest = "X-Incus-Join"

// MaxPlanRequest limits a PlanRequest, in bytes of JSON.
const MaxPlanRequest = 64 << 20

// A PlanRequest is the body of POST /internal/cluster/join/plan.
type PlanRequest struct {
	merge.Request
	Inventory merge.Inventory `json:"inventory"`
}

// A PlanResponse answers a PlanRequest. Received is merge.Plan.Received, which only the joining server can probe.
type PlanResponse struct {
	api.JoinPlan
	Received merge.Exposures `json:"received,omitempty"`
}

// ErrTooManyObjects returns the refusal of a PlanRequest that is too large.
func ErrTooManyObjects() error {
	return api.Errorf(api.TooLarge, "The records of this server's objects exceed %d MiB, the limit for a join", MaxPlanRequest>>20).
		WithHint("delete old snapshots, or move some instances into the cluster first: incus move NAME REMOTE:")
}

func (c *remote) Plan(ctx context.Context, credentials api.JoinRequest, req PlanRequest) (plan PlanResponse, err error) {
	header, err := json.Marshal(credentials)
	if err != nil {
		return plan, err
	}
	body, err := json.Marshal(req)
	if err != nil {
		return plan, err
	}
	if len(body) > MaxPlanRequest {
		return plan, ErrTooManyObjects()
	}
	err = c.send(ctx, peer.Call{
		Path: "/internal/cluster/join/plan", Body: json.RawMessage(body),
		Header: http.Header{HeaderRequest: {base64.StdEncoding.EncodeToString(header)}},
	}, &plan)
	return plan, err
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

func (c *remote) post(ctx context.Context, path string, body, out any) error {
	return c.send(ctx, peer.Call{Path: path, Body: body}, out)
}

// send posts a call to the member. It returns a refusal exactly as the cluster gave it.
func (c *remote) send(ctx context.Context, call peer.Call, out any) error {
	call.Method, call.Address = http.MethodPost, c.address
	err := peer.Do(ctx, c.way, call, out)
	if broken := new(peer.ConnectionError); errors.As(err, &broken) {
		return api.Errorf(api.Unavailable, "%v", err)
	}
	return err
}
