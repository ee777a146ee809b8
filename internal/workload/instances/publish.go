package instances

import (
	"cmp"
	"context"
	"os"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/images"
)

// Publish creates an image from a stopped instance of this member or, if snap is not nil, from that snapshot of it. It returns
// the fingerprint; see images.Service.Publish. It waits for any other publication. The instance must have no file session, and new
// ones wait until it has been read.
func (s *Service) Publish(ctx context.Context, id string, snap *state.Snapshot, p images.Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error) {
	if s.publishing.InUse() {
		progress("waiting for another image that is being made")
	}
	var project string
	if i, ok := s.cfg.Store.Local().Instance(id); ok {
		project = i.Project
	}
	free, err := s.publishing.Wait(ctx, project)
	if err != nil {
		return "", err
	}
	defer free()
	publish := func(i *state.Instance, dir string) error {
		root, err := os.OpenRoot(dir)
		if err != nil {
			return err
		}
		defer root.Close()
		metadata, err := images.ReadOwn(root)
		if err != nil {
			return err
		}
		metadata.Architecture = cmp.Or(metadata.Architecture, i.Architecture) // an image needs these two
		if metadata.CreationDate <= 0 {
			metadata.CreationDate = i.CreatedAt.Unix()
		}
		fingerprint, err = s.cfg.Images.Publish(ctx, dir, metadata, p, by, progress)
		return err
	}
	if snap != nil {
		err = s.Snapshots.read(ctx, id, snap.ID, func(then *state.Instance, pool storage.Pool) error {
			return s.cfg.Volumes.ReadVolume(ctx, pool, storage.SnapshotVolume(snap.ID), nil, func(dir string) error { return publish(then, dir) })
		})
		return fingerprint, err
	}
	err = s.runners.do(ctx, id, opPublish, func(r *runner) error {
		_, i, rootDir, err := r.mountRootOf(ctx, id)
		if err != nil {
			return err
		}
		refusal := api.Errorf(api.BadRequest, "Cannot export a running instance as an image").WithHint("stop it first: incus stop %s", commandTarget(i))
		if err := r.checkStopped(id, refusal); err != nil {
			return err
		}
		admit, err := r.sessions.keepOut(ctx, id)
		if err != nil {
			return cmp.Or(ctx.Err(), errOpenSession(i))
		}
		defer admit()
		return publish(i, rootDir)
	})
	return fingerprint, err
}

func errOpenSession(i *state.Instance) error {
	return api.Errorf(api.Conflict, "A file session could change the files of instance %q while they are read", i.Name).
		WithHint("wait for the file transfer or end incus file mount, and try again; or publish a snapshot")
}
