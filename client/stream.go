package client

import (
	"context"
	"io"
	"maps"
	"net/http"

	"incusd/api"
)

// upload sends a body of any size, and reads the answer. Only ctx limits the time.
func (c *Client) upload(ctx context.Context, method, path string, header http.Header, body io.Reader) (*Reply, error) {
	req, err := c.request(ctx, method, path, nil, "")
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	req.Body, req.ContentLength = io.NopCloser(body), -1
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.noAnswer(ctx, true, err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxObject))
	if err != nil {
		return nil, c.noAnswer(ctx, true, err)
	}
	c.reportWarnings(resp)
	return parseReply(resp, data)
}

// download requests files, and calls read with the answer. Only ctx limits the time.
func (c *Client) download(ctx context.Context, path string, read func(*http.Response) error) error {
	req, err := c.request(ctx, http.MethodGet, path, nil, "")
	if err != nil {
		return err
	}
	return c.receive(ctx, req, read)
}

// receive is download for any request that changes nothing.
func (c *Client) receive(ctx context.Context, req *http.Request, read func(*http.Response) error) error {
	resp, err := c.http.Do(req)
	if err != nil {
		return c.noAnswer(ctx, false, err)
	}
	defer resp.Body.Close()
	if resp.Header.Get("Content-Type") != "application/json" {
		return read(resp)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxObject))
	if err != nil {
		return c.noAnswer(ctx, false, err)
	}
	if _, err = parseReply(resp, data); err == nil {
		err = api.Errorf(api.NotImplemented, "the server sent no file")
	}
	return err
}
