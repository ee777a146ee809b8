package client

import (
	"context"

	"incusd/api"
)

// NetworkACLs returns the calls for network ACLs.
func (c *Client) NetworkACLs() Objects[api.NetworkACL, api.NetworkACLPut, api.NetworkACLsPost] {
	return Objects[api.NetworkACL, api.NetworkACLPut, api.NetworkACLsPost]{c, "network-acls"}
}

// NetworkACLLog returns the packets that a network ACL has logged on all members. Each line is an api.NetworkACLLogEntry in JSON.
func (c *Client) NetworkACLLog(ctx context.Context, name string) ([]byte, error) {
	return c.text(ctx, c.path(nil, "network-acls", name, "log"))
}

// NetworkAddressSets returns the calls for network address sets.
func (c *Client) NetworkAddressSets() Objects[api.NetworkAddressSet, api.NetworkAddressSetPut, api.NetworkAddressSetsPost] {
	return Objects[api.NetworkAddressSet, api.NetworkAddressSetPut, api.NetworkAddressSetsPost]{c, "network-address-sets"}
}
