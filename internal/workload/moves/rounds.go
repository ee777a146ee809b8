package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/transferconn"
)

// A round is one transfer of all volumes of a move.
type round struct {
	// Precopy says that another round follows. Chained says that this one or an earlier one is such a round.
	Precopy bool `json:"precopy"`
	Chained bool `json:"chained"`
}

// chain returns the name of the checkpoints of a move's nth volume.
func chain(m *state.Move, n int) string { return m.ID + "-" + strconv.Itoa(n) }

func (r round) chain(m *state.Move, n int) string {
	if !r.Chained {
		return ""
	}
	return chain(m, n)
}

// streams reports whether a volume leaves its pool. Otherwise it is cloned, or stays.
func streams(m *state.Move, v state.MovedVolume) bool {
	return m.Source != m.Target || v.From.Pool != v.To.Pool
}

func volumeAt(place state.VolumePlace, contentType string, config map[string]string) storage.Volume {
	if place.Root != "" {
		return storage.ContainerVolume(place.Root)
	}
	return storage.Volume{Project: place.Project, Name: place.Name, ContentType: contentType, Config: config}
}

func rootVolume(view *state.View, i *state.Instance, place state.VolumePlace) storage.Volume {
	_, devices := view.Expand(i)
	_, disk := state.RootDisk(devices)
	volume := storage.ContainerVolume(place.Root)
	volume.Image = i.Image
	volume.Config = map[string]string{"size": disk["size"]}
	volume.EnforceSize = view.LimitsDisk(i.Project, place.Pool)
	return volume
}

// sourceVolume and targetVolume take a view from before the switch.
func sourceVolume(view *state.View, v state.MovedVolume) storage.Volume {
	p, _ := view.Subject(v.Parent)
	if p.Instance != nil {
		return rootVolume(view, p.Instance, v.From)
	}
	return volumeAt(v.From, v.ContentType, p.Config)
}

func targetVolume(view *state.View, m *state.Move, v state.MovedVolume) storage.Volume {
	if i, ok := view.Instance(v.Parent); ok {
		return rootVolume(view, m.Change.Apply(i), v.To)
	}
	volume := volumeAt(v.To, v.ContentType, v.Config)
	volume.ID, volume.EnforceSize = v.Parent, view.LimitsDisk(v.To.Project, v.To.Pool)
	return volume
}

func nameOf(view *state.View, v state.MovedVolume) string {
	p, _ := view.Subject(v.Parent)
	return p.Name
}

// send carries out a round, and returns how many bytes it has sent or, if that is more, compared.
func (s *Service) send(ctx context.Context, m *state.Move, r round, verify *storage.Verification, progress func(string)) (sent int64, err error) {
	view := s.cfg.Store.Local().View
	out := storage.Outgoing{
		Checkpoint: r.Precopy, Progress: progress, Defer: s.purgeLater, Verify: verify, Idle: !r.Precopy, Retention: s.retention(m.ID),
	}
	for n, v := range m.Volumes {
		pool, err := s.cfg.Pool(v.From.Pool)
		switch {
		case err != nil:
		case streams(m, v):
			source := storage.Source{Pool: pool, Volume: sourceVolume(view, v), Name: nameOf(view, v), Snapshots: snapshotsToSend(view, m, v)}
			source.Chain, _ = s.chainOf(m, n, r)
			out.Sources = append(out.Sources, source)
		case m.Copies(v) && !r.Precopy:
			err = s.clone(ctx, pool, nameOf(view, v), sourceVolume(view, v), targetVolume(view, m, v))
		}
		if err != nil {
			return 0, err
		}
	}
	if len(out.Sources) == 0 && r.Precopy {
		return 0, nil
	} else if len(out.Sources) == 0 {
		return 0, s.checkComplete(m, verify)
	}
	var result storage.Round
	send := func(ctx context.Context, conn io.ReadWriteCloser) (err error) {
		result, err = s.cfg.Storage.Send(ctx, conn, out)
		return err
	}
	call := RoundCall{ID: m.ID, round: r}
	if m.Target == m.Source {
		err = transferconn.Local(ctx, send, func(ctx context.Context, conn io.ReadWriteCloser) error { return s.Receive(ctx, call, conn) })
	} else {
		var conn io.ReadWriteCloser
		if conn, err = s.dial(ctx, m.Target, call); err == nil {
			err = send(ctx, conn)
		}
	}
	if errors.Is(err, api.CopyDiffers) { // it names its volume
		return 0, err
	} else if err != nil {
		return 0, cmp.Or(context.Cause(ctx), fmt.Errorf("transfer %s: %w", out.Sources[0].Name, err))
	}
	for _, id := range result.Missing {
		if snap, ok := view.Snapshot(id); ok {
			return 0, api.Errorf(api.NotFound, "The data of the snapshot %q is missing", snap.Name).WithHint("delete that snapshot, and repeat the move")
		}
	}
	if !r.Precopy {
		err = s.checkComplete(m, verify)
	}
	return max(result.Bytes, result.Compared), err
}

// clone copies a volume within its pool, and verifies the copy.
func (s *Service) clone(ctx context.Context, pool storage.Pool, name string, from, to storage.Volume) error {
	if err := s.cfg.Storage.CloneVolume(ctx, pool, from, to); err != nil {
		return err
	}
	return s.cfg.Storage.VerifyClone(ctx, pool, name, from, to)
}

func snapshotsToSend(view *state.View, m *state.Move, v state.MovedVolume) []storage.NamedSnapshot {
	if !m.CopiesSnapshots(v) {
		return nil
	}
	return snapshots.Offer(view, v.Parent)
}

// Receive is the target's end of a round. It closes conn.
func (s *Service) Receive(ctx context.Context, call RoundCall, conn io.ReadWriteCloser) error {
	defer s.writing.Lock(call.ID)()
	in, err := s.incoming(ctx, call)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	ctx, stop := s.whileCopying(ctx, call.ID)
	defer stop()
	if _, err := s.cfg.Storage.Receive(ctx, conn, in); err != nil || call.Precopy {
		return err
	}
	return s.cfg.Failpoint.At(PointReceived)
}

func (s *Service) incoming(ctx context.Context, call RoundCall) (storage.Incoming, error) {
	in := storage.Incoming{Checkpoint: call.Precopy, Disposable: true, Defer: s.purgeLater}
	view, m, err := s.arriving(ctx, call.ID)
	if err != nil {
		return in, err
	}
	in.Retention = s.retention(m.ID)
	for n, v := range m.Volumes {
		if !streams(m, v) {
			continue
		}
		target := storage.Target{Volume: targetVolume(view, m, v), Snapshots: map[string]string{}}
		if target.Pool, err = s.cfg.Pool(v.To.Pool); err != nil {
			return in, err
		}
		target.Chain, target.SeedChain = s.chainOf(m, n, call.round)
		for _, snap := range snapshotsToSend(view, m, v) {
			target.Snapshots[snap.ID] = snap.ID
		}
		in.Targets = append(in.Targets, target)
	}
	return in, nil
}
