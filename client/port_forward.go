package client

import (
	"context"
	"io"
	"net/http"

	"incusd/api"
)

// DialInstance opens a TCP connection from inside a running instance. The connection lasts until it is closed or ctx ends. Its
// method CloseWrite ends only the sending direction.
func (c *Client) DialInstance(ctx context.Context, name string, post api.InstancePortForwardPost) (io.ReadWriteCloser, error) {
	req, err := c.request(ctx, http.MethodPost, c.path(nil, "instances", name, "port-forward"), post, "")
	if err != nil {
		return nil, err
	}
	return c.upgrade(ctx, req, "tcp", "connect to a port of "+name)
}
