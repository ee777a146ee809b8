package client

import (
	"context"

	"incusd/api"
)

// Diagnosis returns what is wrong with the server's cluster. The server answers within about two seconds, even
// without a quorum, unless its network is slow or its test of a change hangs.
func (c *Client) Diagnosis(ctx context.Context) (*api.Diagnosis, error) {
	return fetch[api.Diagnosis](ctx, c, "/internal/cluster/doctor")
}

// DiagnosisWithLosses is Diagnosis that also predicts the effect of each member's failure. That takes up to five more seconds.
func (c *Client) DiagnosisWithLosses(ctx context.Context) (*api.Diagnosis, error) {
	return fetch[api.Diagnosis](ctx, c, "/internal/cluster/doctor?losses=true")
}

// ClusterHealth returns what the leader knows about each member.
func (c *Client) ClusterHealth(ctx context.Context) (*api.ClusterHealth, error) {
	return fetch[api.ClusterHealth](ctx, c, "/internal/cluster/health")
}

// Build returns the version of the daemon itself. It fails with api.NotFound on a server that has none, such as Incus.
func (c *Client) Build(ctx context.Context) (string, error) {
	var b api.ServerBuild
	_, err := c.get(ctx, "/internal/build", &b)
	return b.Version, err
}

// StandaloneDiagnosis checks the host of a server for which Diagnosis fails with api.NotClustered.
func (c *Client) StandaloneDiagnosis(ctx context.Context) (*api.Diagnosis, error) {
	var d api.Diagnosis
	_, err := c.get(ctx, "/internal/cluster/doctor?standalone=true", &d)
	return &d, err
}
