package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// NetworkACLs lists the network ACLs that the client's project sees, or those of all projects.
func (c *Client) NetworkACLs(ctx context.Context, all bool) ([]api.NetworkACL, error) {
	return list[api.NetworkACL](ctx, c, everywhere(all), "network-acls")
}

// NetworkACL returns a network ACL, and the ETag for UpdateNetworkACL.
func (c *Client) NetworkACL(ctx context.Context, name string) (*api.NetworkACL, string, error) {
	return one[api.NetworkACL](ctx, c, "network-acls", name)
}

// CreateNetworkACL creates a network ACL.
func (c *Client) CreateNetworkACL(ctx context.Context, post api.NetworkACLsPost) error {
	return c.send(ctx, http.MethodPost, post, "", "network-acls")
}

// UpdateNetworkACL replaces the writable part of a network ACL.
func (c *Client) UpdateNetworkACL(ctx context.Context, name string, put api.NetworkACLPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, "network-acls", name)
}

// RenameNetworkACL renames a network ACL. It fails with api.InUse if anything refers to it.
func (c *Client) RenameNetworkACL(ctx context.Context, name, newName string) error {
	return c.send(ctx, http.MethodPost, api.NetworkACLPost{Name: newName}, "", "network-acls", name)
}

// DeleteNetworkACL deletes a network ACL. It fails with api.InUse if anything else refers to it.
func (c *Client) DeleteNetworkACL(ctx context.Context, name string) error {
	return c.send(ctx, http.MethodDelete, nil, "", "network-acls", name)
}

// NetworkACLLog returns the packets that a network ACL has logged on all members. Each line is an api.NetworkACLLogEntry in JSON.
func (c *Client) NetworkACLLog(ctx context.Context, name string) ([]byte, error) {
	return c.text(ctx, c.path(nil, "network-acls", name, "log"))
}

// NetworkAddressSets lists the address sets that the client's project sees, or those of all projects.
func (c *Client) NetworkAddressSets(ctx context.Context, all bool) ([]api.NetworkAddressSet, error) {
	return list[api.NetworkAddressSet](ctx, c, everywhere(all), "network-address-sets")
}

// NetworkAddressSet returns an address set, and the ETag for UpdateNetworkAddressSet.
func (c *Client) NetworkAddressSet(ctx context.Context, name string) (*api.NetworkAddressSet, string, error) {
	return one[api.NetworkAddressSet](ctx, c, "network-address-sets", name)
}

// CreateNetworkAddressSet creates an address set.
func (c *Client) CreateNetworkAddressSet(ctx context.Context, post api.NetworkAddressSetsPost) error {
	return c.send(ctx, http.MethodPost, post, "", "network-address-sets")
}

// UpdateNetworkAddressSet replaces the writable part of an address set.
func (c *Client) UpdateNetworkAddressSet(ctx context.Context, name string, put api.NetworkAddressSetPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, "network-address-sets", name)
}

// RenameNetworkAddressSet renames an address set. It fails with api.InUse if an ACL refers to it.
func (c *Client) RenameNetworkAddressSet(ctx context.Context, name, newName string) error {
	return c.send(ctx, http.MethodPost, api.NetworkAddressSetPost{Name: newName}, "", "network-address-sets", name)
}

// DeleteNetworkAddressSet deletes an address set. It fails with api.InUse if an ACL refers to it.
func (c *Client) DeleteNetworkAddressSet(ctx context.Context, name string) error {
	return c.send(ctx, http.MethodDelete, nil, "", "network-address-sets", name)
}
