package client

import (
	"context"
	"net/http"
)

// Objects has the calls for one kind of named object in the client's project. O is the object as the API returns it, P its
// writable part, and C the request that creates it.
type Objects[O, P, C any] struct {
	client     *Client
	collection string
}

// List lists the objects that the client's project sees, or those of all projects.
func (o Objects[O, P, C]) List(ctx context.Context, all bool) ([]O, error) {
	return list[O](ctx, o.client, everywhere(all), o.collection)
}

// Names returns the names of the objects that the client's project sees.
func (o Objects[O, P, C]) Names(ctx context.Context) ([]string, error) {
	return o.client.Names(ctx, o.collection)
}

// Get returns an object, and the ETag for Update.
func (o Objects[O, P, C]) Get(ctx context.Context, name string) (*O, string, error) {
	return one[O](ctx, o.client, o.collection, name)
}

// Create creates an object.
func (o Objects[O, P, C]) Create(ctx context.Context, post C) error {
	return o.client.send(ctx, http.MethodPost, post, "", o.collection)
}

// Update replaces the writable part of an object.
func (o Objects[O, P, C]) Update(ctx context.Context, name string, put P, etag string) error {
	return o.client.send(ctx, http.MethodPut, put, etag, o.collection, name)
}

// Rename renames an object. It fails with api.InUse if anything refers to the object.
func (o Objects[O, P, C]) Rename(ctx context.Context, name, newName string) error {
	return o.client.send(ctx, http.MethodPost, map[string]string{"name": newName}, "", o.collection, name)
}

// Delete deletes an object. It fails with api.InUse if anything else refers to the object.
func (o Objects[O, P, C]) Delete(ctx context.Context, name string) error {
	return o.client.send(ctx, http.MethodDelete, nil, "", o.collection, name)
}
