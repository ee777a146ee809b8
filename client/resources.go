package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"incusd/api"
)

// Server reads GET /1.0, and returns the ETag for UpdateServer, too. Callers that the server does not trust get only
// the fields of api.ServerUntrusted.
func (c *Client) Server(ctx context.Context) (*api.Server, string, error) {
	return one[api.Server](ctx, c)
}

// UpdateServer replaces the server's configuration.
func (c *Client) UpdateServer(ctx context.Context, put api.ServerPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag)
}

// PatchServer changes the keys of the server's configuration that patch names.
func (c *Client) PatchServer(ctx context.Context, patch api.ServerPut, etag string) error {
	return c.send(ctx, http.MethodPatch, patch, etag)
}

// Cluster reads the server's view of its cluster, and the ETag for UpdateCluster.
func (c *Client) Cluster(ctx context.Context) (*api.Cluster, string, error) {
	return one[api.Cluster](ctx, c, "cluster")
}

// UpdateCluster starts a bootstrap or a join and returns its operation; see Wait. The operation is nil if the server
// has finished already.
func (c *Client) UpdateCluster(ctx context.Context, put api.ClusterPut, etag string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPut, put, etag, "cluster")
}

// Members lists the members that match filter, an expression such as `status eq Online`. An empty filter matches all.
func (c *Client) Members(ctx context.Context, filter string) ([]api.ClusterMember, error) {
	return list[api.ClusterMember](ctx, c, url.Values{"filter": {filter}}, "cluster", "members")
}

// Member reads one member, and the ETag for UpdateMember.
func (c *Client) Member(ctx context.Context, name string) (*api.ClusterMember, string, error) {
	return one[api.ClusterMember](ctx, c, "cluster", "members", name)
}

// UpdateMember replaces the writable part of a member.
func (c *Client) UpdateMember(ctx context.Context, name string, put api.ClusterMemberPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, "cluster", "members", name)
}

// RemoveMember removes a member and waits until it is gone. If that takes too long, it fails with api.Timeout, and
// the removal goes on by itself. With force the member may be dead. With rotate the cluster gets a new key
// afterwards; see RotateKey.
func (c *Client) RemoveMember(ctx context.Context, name string, force, rotate bool) error {
	query := url.Values{}
	if rotate {
		query.Set("rotate-key", "1")
	}
	if force {
		query.Set("force", "1")
	}
	_, err := c.Query(ctx, http.MethodDelete, c.path(query, "cluster", "members", name), nil, "")
	return err
}

// ResetCluster makes the server an empty standalone one. It works only over the server's own socket, and refuses on a
// member of a cluster that works. If the cluster has not removed the server and does not answer, force is needed.
func (c *Client) ResetCluster(ctx context.Context, force bool) error {
	_, err := c.Query(ctx, http.MethodPost, fmt.Sprintf("/internal/cluster/reset?force=%t", force), nil, "")
	return err
}

// MemberData lists the instances and volumes that the cluster has recorded for a current or former member. With an empty
// name it lists the resources of the server that answers, including those without a record.
func (c *Client) MemberData(ctx context.Context, name string) (*api.MemberData, error) {
	return fetch[api.MemberData](ctx, c, "/internal/cluster/data?member="+url.QueryEscape(name))
}

// MemberState reads the state of a member's machine.
func (c *Client) MemberState(ctx context.Context, name string) (*api.ClusterMemberState, error) {
	return fetch[api.ClusterMemberState](ctx, c, c.path(nil, "cluster", "members", name, "state"))
}

// A JoinToken is a live join token with its operation.
type JoinToken struct {
	api.ClusterMemberJoinToken `yaml:",inline"`
	// Operation is the operation's ID, for CancelOperation.
	Operation string `json:"-" yaml:"-"`
}

// CreateJoinToken issues a token with which the server called name can join. An earlier token for that name is
// revoked.
func (c *Client) CreateJoinToken(ctx context.Context, name string) (*JoinToken, error) {
	return c.CreateMemberToken(ctx, api.ClusterMembersPost{ServerName: name})
}

// CreateWitnessToken is CreateJoinToken for a witness: a member that votes, and has no instances, storage pools, networks
// or images. It fails with api.UpgradeUnfinished if the server is Incus.
func (c *Client) CreateWitnessToken(ctx context.Context, name string) (*JoinToken, error) {
	return c.CreateMemberToken(ctx, api.ClusterMembersPost{ServerName: name, Witness: true})
}

// CreateReplacementToken issues a token with which a new server can take the place of the member called name, which
// must be offline. An earlier token for that name is revoked.
func (c *Client) CreateReplacementToken(ctx context.Context, name string) (*JoinToken, error) {
	return c.CreateMemberToken(ctx, api.ClusterMembersPost{ServerName: name, Replace: true})
}

// CreateMemberToken issues a join token with any of the options in post. It fails with api.UpgradeUnfinished if the server does not
// support a witness, a mesh endpoint or a mesh port that post asks for.
func (c *Client) CreateMemberToken(ctx context.Context, post api.ClusterMembersPost) (*JoinToken, error) {
	op, err := c.issue(ctx, "join token", post, "cluster", "members")
	if err != nil {
		return nil, err
	}
	// Incus ignores the fields that it does not know, and issues an ordinary token.
	var ignored string
	switch endpoint, _ := op.Metadata["meshEndpoint"].(string); {
	case post.Witness && op.Metadata["witness"] != true:
		ignored = "witnesses"
	case post.MeshEndpoint != "" && endpoint == "":
		ignored = "a mesh"
	case post.MeshPort != 0 && op.Metadata["meshPort"] == nil:
		ignored = "a mesh port in a join token"
	default:
		return joinToken(op)
	}
	_ = c.CancelOperation(ctx, op.ID) // nobody has seen its secret, and it expires
	return nil, api.Errorf(api.UpgradeUnfinished, "The server does not support %s", ignored).WithHint("omit that option")
}

// issue requests a token and returns its operation. words name the kind of token in errors.
func (c *Client) issue(ctx context.Context, words string, post any, parts ...string) (*api.Operation, error) {
	op, err := c.begin(ctx, http.MethodPost, post, "", parts...)
	if err == nil && op == nil {
		err = fmt.Errorf("the server returned no operation for the %s", words)
	}
	return op, err
}

// JoinTokens lists the live join tokens. It leaves out those whose secret the caller may not see, because the caller
// cannot use them.
func (c *Client) JoinTokens(ctx context.Context) ([]JoinToken, error) {
	return liveTokens(ctx, c, joinToken)
}

// liveTokens lists the running operations that read accepts as tokens.
func liveTokens[T any](ctx context.Context, c *Client, read func(*api.Operation) (*T, error)) ([]T, error) {
	operations, err := c.WithProject("").Operations(ctx, false)
	if err != nil {
		return nil, err
	}
	tokens := []T{}
	for i := range operations {
		op := &operations[i]
		if op.StatusCode != api.Running {
			continue
		}
		if token, err := read(op); err == nil {
			tokens = append(tokens, *token)
		}
	}
	return tokens, nil
}

func joinToken(op *api.Operation) (*JoinToken, error) {
	token, err := op.JoinToken()
	if err != nil {
		return nil, err
	}
	return &JoinToken{ClusterMemberJoinToken: *token, Operation: op.ID}, nil
}

// CreateCertificate adds a certificate to the trust store. A server also redeems a join token in this way. A client
// without rights needs a token in post.
func (c *Client) CreateCertificate(ctx context.Context, post api.CertificatesPost) error {
	return c.send(ctx, http.MethodPost, post, "", "certificates")
}

// Ready returns nil if the daemon has fully started. Otherwise it fails with the daemon's own reason. It works only
// over the unix socket.
func (c *Client) Ready(ctx context.Context) error {
	_, err := c.Query(ctx, http.MethodGet, "/internal/ready", nil, "")
	return err
}

// SetAddress moves the member that answers to another address. With force, the other members need not reach it there
// yet.
func (c *Client) SetAddress(ctx context.Context, address string, force bool) error {
	_, err := c.Query(ctx, http.MethodPut, "/internal/cluster/address", api.ClusterAddressPut{Address: address, Force: force}, "")
	return err
}

// TryAddress asks whether the server that answers could be a member at an address. It changes nothing.
func (c *Client) TryAddress(ctx context.Context, address string) (*api.AddressTrial, error) {
	return fetch[api.AddressTrial](ctx, c, "/internal/cluster/address-trial?address="+url.QueryEscape(address))
}

// Shutdown stops the daemon and blocks until it has stopped or ctx ends. With force it does not wait for running
// operations. If the connection ends without an answer, the daemon counts as stopped.
func (c *Client) Shutdown(ctx context.Context, force bool) error {
	reply, err := c.query(ctx, 0, http.MethodPut, fmt.Sprintf("/internal/shutdown?force=%t", force), nil, "")
	if err != nil && (ctx.Err() != nil || !errors.Is(err, api.OutcomeUnknown)) {
		return err
	}
	var result api.ShutdownResult
	if err == nil && reply.Decode(&result) == nil && result.Activated {
		return nil // to ask whether it has ended would start it again, and its containers
	}
	return c.awaitEnd(ctx)
}
