package instancestest

import (
	"context"
	"io"
	"slices"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/host/storage/link"
)

// A sentVolume has the Content of a source and of its snapshots, by ID.
type sentVolume struct {
	Content   string
	Snapshots map[string]string
}

// Send sends the Content of volumes. It calls the hook of FailOn with "send" while they are frozen.
func (m *Host) Send(ctx context.Context, conn io.ReadWriteCloser, out storage.Outgoing) (round storage.Round, err error) {
	err = link.Run(ctx, conn, func(ctx context.Context, c *link.Conn) error {
		if err := c.Receive(new(struct{})); err != nil {
			return err
		}
		volumes, err := m.capture(ctx, out)
		if err == nil {
			err = c.Send(volumes)
		}
		if err != nil {
			return err
		}
		if err := c.Receive(&round); err != nil {
			return err
		}
		markEqual(out, volumes)
		return nil
	})
	return round, err
}

// markEqual records in the Verification of a round that the copies of the sent states are equal.
func markEqual(out storage.Outgoing, volumes []sentVolume) {
	if out.Verify == nil {
		return
	}
	for n, source := range out.Sources {
		out.Verify.SetEqual(source, "", !out.Checkpoint)
		for id := range volumes[n].Snapshots {
			out.Verify.SetEqual(source, id, true)
		}
	}
}

func (m *Host) capture(ctx context.Context, out storage.Outgoing) (volumes []sentVolume, err error) {
	if out.Release != nil {
		defer out.Release()
	}
	if out.Freeze != nil {
		thaw, err := out.Freeze(ctx)
		if err != nil {
			return nil, err
		}
		defer thaw()
	}
	for _, source := range out.Sources {
		if _, err := m.MountVolume(ctx, source.Pool, source.Volume); err != nil {
			return nil, err
		}
		if err := m.runHook("send", source.Volume.ID); err != nil {
			return nil, err
		}
		sent := sentVolume{m.Content(source.Volume.ID), map[string]string{}}
		for _, snapshot := range source.Snapshots {
			if slices.Contains(m.Roots(), snapshot.ID) {
				sent.Snapshots[snapshot.ID] = m.Content(snapshot.ID)
			}
		}
		volumes = append(volumes, sent)
		m.addCheckpoint(source.Chain)
	}
	return volumes, nil
}

// Receive creates the volumes of Send. It calls the hook of FailOn with "receive" before each.
func (m *Host) Receive(ctx context.Context, conn io.ReadWriteCloser, in storage.Incoming) (round storage.Round, err error) {
	err = link.Run(ctx, conn, func(ctx context.Context, c *link.Conn) error {
		var volumes []sentVolume
		if err := c.Send(struct{}{}); err != nil {
			return err
		}
		if err := c.Receive(&volumes); err != nil {
			return err
		}
		if len(volumes) != len(in.Targets) {
			return link.ErrProtocol
		}
		for n, target := range in.Targets {
			if err := m.receive(ctx, target, volumes[n], in.Checkpoint, &round); err != nil {
				return err
			}
		}
		round.Bytes = c.Bytes()
		if in.Progress != nil {
			in.Progress("volume: 1.00kB (1.00kB/s)")
		}
		return c.Send(round)
	})
	return round, err
}

func (m *Host) receive(ctx context.Context, target storage.Target, sent sentVolume, checkpoint bool, round *storage.Round) error {
	if err := m.runHook("receive", target.Volume.ID); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	create := func(v storage.Volume, content string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.contents[v.ID] = content
		if v.Kind != storage.KindCustom {
			m.roots[v.ID] = v
		}
	}
	for source, id := range target.Snapshots {
		switch content, ok := sent.Snapshots[source]; {
		case slices.Contains(m.Roots(), id):
		case ok:
			create(target.Volume.Snapshot(id), content)
		default:
			round.Missing = append(round.Missing, source)
		}
	}
	if checkpoint {
		round.Number = m.addCheckpoint(target.Chain)
		m.SetContent(target.Chain, sent.Content)
	} else {
		create(target.Volume, sent.Content)
	}
	return nil
}

func (m *Host) addCheckpoint(chain string) (round uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if chain != "" {
		m.chains[chain]++
	}
	return m.chains[chain]
}

// DeleteCheckpoints forgets a chain, unless a round is kept.
func (m *Host) DeleteCheckpoints(_ context.Context, _ storage.Pool, chain string, keep uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if keep == 0 && m.poolErr == nil {
		delete(m.chains, chain)
	}
	return m.poolErr
}

// DiscardVolume deletes a volume at once.
func (m *Host) DiscardVolume(ctx context.Context, p storage.Pool, v storage.Volume) (purge func(), err error) {
	return func() {}, m.DeleteVolume(ctx, p, v)
}

// Scrub fails, because the volumes have no files. Tests of verification use real pools.
func (m *Host) Scrub(_ context.Context, conn io.ReadWriteCloser, _ storage.Scrub) (complete bool, err error) {
	err = api.Errorf(api.NotImplemented, "The simulated volumes cannot be compared")
	storage.Refuse(conn, err)
	return false, err
}

// VerifyClone finds no difference, because the volumes have no files.
func (m *Host) VerifyClone(context.Context, storage.Pool, string, storage.Volume, storage.Volume) error {
	return nil
}
