package client

import (
	"context"
	"crypto/x509"
	"net/http"
	"time"

	"incusd/api"
)

// Preflight asks a member of a cluster what would keep a server from joining, and which keys the server must give.
// The member must show exactly certificate. Preflight changes nothing. The token or password in req gives the right
// to ask.
func Preflight(ctx context.Context, dial DialFunc, address string, certificate *x509.Certificate, req api.JoinRequest) (*api.JoinReport, error) {
	c := HTTPS(address, Pin(certificate, nil), Options{Dial: dial})
	reply, err := c.Query(ctx, http.MethodPost, "/internal/cluster/join/preflight", req, "")
	if err != nil {
		return nil, err
	}
	report := new(api.JoinReport)
	return report, reply.Decode(report)
}

// dryRunTimeout exceeds the time limits of the checks of a join.
const dryRunTimeout = 5 * time.Minute

// DryRunJoin returns what a join would do with the server's data, and all reasons why it would be refused. It changes nothing, and
// keeps the token valid.
func (c *Client) DryRunJoin(ctx context.Context, req api.JoinDryRunPost) (*api.JoinPlan, error) {
	reply, err := c.query(ctx, dryRunTimeout, http.MethodPost, "/internal/cluster/join/dry-run", req, "")
	if err != nil {
		return nil, err
	}
	plan := new(api.JoinPlan)
	return plan, reply.Decode(plan)
}
