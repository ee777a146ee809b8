package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/host/storage/compare"
	"incusd/internal/host/storage/link"
)

// The planted faults keep the modification time, as a faulty receiver would.
var plantedFaults = map[string]func(t *testing.T, rootfs string){
	`"/rootfs/big" has other content`: func(t *testing.T, rootfs string) {
		data, err := os.ReadFile(filepath.Join(rootfs, "big"))
		must(t, err)
		alter(t, filepath.Join(rootfs, "big"), 3<<20+5, string([]byte{data[3<<20+5] ^ 1}))
	},
	`"/rootfs/big" has 4190208 bytes instead of 4194304`: func(t *testing.T, rootfs string) {
		info, err := os.Stat(filepath.Join(rootfs, "big"))
		must(t, err)
		must(t, errors.Join(os.Truncate(filepath.Join(rootfs, "big"), 4<<20-4096), os.Chtimes(filepath.Join(rootfs, "big"), info.ModTime(), info.ModTime())))
	},
}

const flippedByte = `"/rootfs/big" has other content`

// A hookedConn calls hook before it writes a request for an operation.
type hookedConn struct {
	net.Conn
	op   string
	hook func()
}

func (c hookedConn) Write(p []byte) (int, error) {
	if bytes.Contains(p[:min(len(p), 30)], []byte(`{"op":"`+c.op+`"`)) {
		c.hook()
	}
	return c.Conn.Write(p)
}

// sendHooked runs a round, and returns the sender's result.
func sendHooked(ctx context.Context, m *Manager, out Outgoing, in Incoming, op string, hook func()) (Round, error) {
	a, b := net.Pipe()
	received := make(chan error)
	go func() { _, err := m.Receive(ctx, b, in); received <- err }()
	round, err := m.Send(ctx, hookedConn{a, op, hook}, out)
	return round, cmp.Or(err, <-received)
}

func sendPlainly(ctx context.Context, m *Manager, out Outgoing, in Incoming) (Round, error) {
	return sendHooked(ctx, m, out, in, "", nil)
}

// uncommittedRootfs returns the rootfs of the state that a pool is receiving.
func uncommittedRootfs(t *testing.T, m *Manager, p Pool) string {
	t.Helper()
	ids, err := listIDs(t.Context(), m.drivers[p.Driver], p, kindTemporary)
	if must(t, err); len(ids) != 1 {
		t.Fatalf("temporary volumes: %v", ids)
	}
	dir, err := m.drivers[p.Driver].MountVolume(t.Context(), p, Volume{Kind: kindTemporary, ID: ids[0]})
	must(t, err)
	return filepath.Join(dir, "rootfs")
}

func TestConformanceVerifiedMoveFindsAPlantedFault(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, b, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		rootfs := sourceTree(t, m, a, v)
		must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s1")))
		verify := &Verification{Existing: true}
		out := Outgoing{Checkpoint: true, Verify: verify, Sources: []Source{{Pool: a, Volume: v, Name: "c", Chain: "chain", Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
		in := Incoming{Checkpoint: true, Disposable: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain", Snapshots: map[string]string{"s1": "t1"}}}}
		_, err := sendHooked(ctx, m, out, in, opCompare, func() { plantedFaults[flippedByte](t, uncommittedRootfs(t, m, b)) })
		requireError(t, err, api.CopyDiffers, "The copy of c/one differs from its source: "+flippedByte)
		requireEmptyPool(t, m, b)

		for want, plant := range plantedFaults {
			out.Checkpoint, in.Checkpoint, out.Idle = true, true, false
			_, err := sendPlainly(ctx, m, out, in)
			must(t, err)
			setVersion(t, m, a, v, want)
			out.Checkpoint, in.Checkpoint, out.Idle = false, false, true
			_, err = sendHooked(ctx, m, out, in, opCompare, func() { plant(t, uncommittedRootfs(t, m, b)) })
			requireError(t, err, api.CopyDiffers, "The copy of c differs from its source: "+want)
			if found, err := m.HasVolume(ctx, b, v); found || err != nil {
				t.Fatalf("the target has the volume: %v, %v", found, err)
			}
		}

		out.Checkpoint, in.Checkpoint, out.Idle = true, true, false
		for round := (Round{Compared: 1 << 20}); round.Compared >= 1<<20; { // a file that has just been written is read again
			round, err = sendPlainly(ctx, m, out, in)
			must(t, err)
		}
		setVersion(t, m, a, v, "last")
		if a.Driver == "btrfs" && b.Driver == "btrfs" {
			alter(t, filepath.Join(rootfs, "big"), 1<<20, "only this extent is read")
		}
		out.Checkpoint, in.Checkpoint, out.Idle = false, false, true
		round, err := sendPlainly(ctx, m, out, in)
		if must(t, err); !round.Verified || round.Compared > 256<<10 {
			t.Errorf("the last round: %+v", round)
		}
		requireContent(t, m, b, v, describe(t, m, a, v))
	})
}

func TestReceiverThatCannotCompareIsRefused(t *testing.T) {
	t.Parallel()
	m, _ := newTestManager(t)
	ctx, p, v := t.Context(), createPool(t, m, smallPool("dir")), ContainerVolume("1")
	must(t, m.CreateVolume(ctx, p, v, emptyRootfs))
	a, b := net.Pipe()
	received := make(chan error)
	go func() {
		received <- link.Run(ctx, b, func(_ context.Context, c *link.Conn) error {
			if err := c.Send(hello{Version: protocolVersion, Targets: []offer{{}}}); err != nil {
				return err
			}
			return c.Receive(new(request))
		})
	}()
	_, err := m.Send(ctx, a, Outgoing{Sources: []Source{{Pool: p, Volume: v, Name: "c"}}})
	requireError(t, err, api.VersionTooOld, "cannot verify the copy of c")
	if err := <-received; err == nil {
		t.Error("the receiver got a request")
	}
}

func TestMoveBetweenClustersVerifiesTheSnapshotsAndThenItsRefresh(t *testing.T) {
	withPools(t, []string{"btrfs", "dir"}, func(t *testing.T, m *Manager, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		b := createPool(t, m, Pool{ID: "d", Name: "d", Driver: "dir"})
		sourceTree(t, m, a, v)
		must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s1")))
		out := Outgoing{Sources: []Source{{Pool: a, Volume: v, Name: "c", Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
		in := Incoming{Untrusted: true, Targets: []Target{{Pool: b, Volume: v, Snapshots: map[string]string{"s1": "t1"}}}}
		// send plants a fault before the nth comparison, and returns the number of comparisons.
		send := func(verify Verification, n int) (count int, err error) {
			out.Verify = &verify
			_, err = sendHooked(ctx, m, out, in, opCompare, func() {
				count++
				if count == n {
					plantedFaults[flippedByte](t, uncommittedRootfs(t, m, b))
				}
			})
			return count, err
		}
		_, err := send(Verification{SnapshotsOnly: true}, 1)
		requireError(t, err, api.CopyDiffers, "c/one differs")
		if count, err := send(Verification{SnapshotsOnly: true}, 0); count != 1 || err != nil {
			t.Fatalf("the copy of a volume in use has made %d comparisons: %v", count, err)
		}

		must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s2")))
		out.Idle, out.Sources[0].Snapshots = true, append(out.Sources[0].Snapshots, NamedSnapshot{"two", "s2"})
		in.Targets[0].Volume, in.Targets[0].Seed, in.Targets[0].Snapshots["s2"] = ContainerVolume("2"), &v, "t2"
		_, err = send(Verification{Increments: true}, 2)
		requireError(t, err, api.CopyDiffers, "The copy of c differs")
		must(t, deleteAll(m, b))
	})
}

func TestComparisonOfAVolumeRereadsWhatItsFileDeltaRereads(t *testing.T) {
	live, captured := ContainerVolume("1"), SnapshotVolume("captured")
	for name, c := range map[string]struct {
		v                     Volume
		native                string
		asOf                  time.Time
		isLive, teachesVolume bool
	}{
		"a live comparison":                        {v: live, isLive: true, teachesVolume: true},
		"a frozen volume":                          {v: live},
		"a capture that has awaited the writes":    {v: captured, asOf: time.Now(), teachesVolume: true},
		"a capture whose times are not trusted":    {v: captured},
		"a user's snapshot":                        {v: SnapshotVolume("s1")},
		"a capture for a stream, which reads none": {v: captured, native: "btrfs", teachesVolume: true},
	} {
		o := &outgoing{captured: &captured, verified: &verifiedSource{begun: time.Now()}}
		o.Pool.Driver, o.Native, o.asOf = "btrfs", c.native, c.asOf
		options := compare.Options{Live: c.isLive}
		o.chooseKnowledge(&options, c.v, stateRef{})
		if teaches := options.Known == &o.verified.known && !options.Unstable; teaches != c.teachesVolume {
			t.Errorf("%s lets a later comparison of the volume skip files: %v", name, teaches)
		}
		if isCaptured := c.v.ID == captured.ID; isCaptured != options.AsOf.Equal(o.verified.begun) {
			t.Errorf("%s is compared as of %v", name, options.AsOf)
		}
	}
}

func scrub(ctx context.Context, m *Manager, source Source, target Target, verify *Verification, hook func()) (complete bool, err error) {
	a, b := net.Pipe()
	received := make(chan error)
	go func() {
		_, err := m.Receive(ctx, b, Incoming{Checkpoint: true, ReadOnly: true, Targets: []Target{target}})
		received <- err
	}()
	complete, err = m.Scrub(ctx, hookedConn{a, "inspect", hook}, Scrub{Source: source, Verify: verify, Slow: true})
	return complete, cmp.Or(err, <-received)
}

// plantInRound runs an unverified round whose states all arrive with a fault.
func plantInRound(t *testing.T, m *Manager, out Outgoing, in Incoming, plant func(*testing.T, string), states ...Volume) {
	t.Helper()
	ctx, p, planted := t.Context(), in.Targets[0].Pool, false
	zfs, isZFS := m.drivers[p.Driver].(*zfsDriver)
	_, err := sendHooked(ctx, m, out, in, opCommit, func() {
		if !isZFS && !planted { // the later states inherit it
			plant(t, uncommittedRootfs(t, m, p))
			planted = true
		}
	})
	if must(t, err); !isZFS {
		return
	}
	all, err := listCheckpoints(ctx, zfs, p, "chain")
	must(t, err)
	for _, v := range append(states, SnapshotVolume(all[len(all)-1].id("chain"))) { // a commit clones what the kernel has received
		_, err := zfs.run(ctx, "zfs", "set", "readonly=off", zfs.volume(p, v))
		must(t, err)
		dir, err := zfs.MountVolume(ctx, p, v)
		must(t, err)
		if _, err := zfs.run(ctx, "mount", "-o", "remount,rw", dir); err != nil {
			t.Log(err)
		}
		plant(t, filepath.Join(dir, "rootfs"))
	}
}

// verifyChain does what package replication does, and returns the first difference.
func verifyChain(t *testing.T, m *Manager, out Outgoing, in Incoming) error {
	t.Helper()
	out.Verify = &Verification{Existing: true, Repair: true}
	complete, err := scrub(t.Context(), m, out.Sources[0], in.Targets[0], out.Verify, func() {})
	if must(t, err); complete != m.AtomicSnapshots(out.Sources[0].Pool) {
		t.Errorf("the scrub is complete: %v", complete)
	}
	if complete && out.Verify.Difference() == nil {
		return nil
	}
	round, err := sendPlainly(t.Context(), m, out, in)
	if errors.Is(err, api.CopyDiffers) {
		round, err = sendPlainly(t.Context(), m, out, in)
	}
	if must(t, err); !round.Verified || out.Verify.Difference() == nil && round.Compared > 1<<20 {
		t.Errorf("the verifying round: %+v", round)
	}
	return out.Verify.Difference()
}

func TestConformanceScrubFindsAndRepairsAPlantedFault(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, a, b Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		if a.Driver == "lvm" { // its pair is a dir pool, and the replica is to be on LVM once, too
			defer verifyPlantedReplica(t, m, b, a, ContainerVolume("2"), flippedByte)
		}
		for want := range plantedFaults {
			verifyPlantedReplica(t, m, a, b, v, want)
		}
		must(t, m.DeleteCheckpoints(ctx, a, "chain", 0))
	})
}

func verifyPlantedReplica(t *testing.T, m *Manager, a, b Pool, v Volume, want string) {
	ctx := t.Context()
	sourceTree(t, m, a, v)
	written := compare.Now()
	must(t, m.CloneVolume(ctx, a, v, v.Snapshot("s1")))
	out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Name: "c", Chain: "chain", Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
	out.Freeze = func(context.Context) (func(), error) { return func() {}, nil }
	in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain", Snapshots: map[string]string{"s1": "s1"}}}}
	plantInRound(t, m, out, in, plantedFaults[want], SnapshotVolume("s1"))
	setVersion(t, m, a, v, "2")

	requireError(t, verifyChain(t, m, out, in), api.CopyDiffers, want)
	// The round after a scrub of a volume in use reads the files of the last second again.
	for ticks := time.Tick(20 * time.Millisecond); !m.AtomicSnapshots(a) && compare.Now().Sub(written) < 1100*time.Millisecond; {
		<-ticks
	}
	must(t, verifyChain(t, m, out, in))
	requireContent(t, m, b, SnapshotVolume("s1"), describe(t, m, a, SnapshotVolume("s1")))
	round, err := sendPlainly(ctx, m, out, in)
	requireSmall(t, round, err)
	must(t, m.ActivateCheckpoint(ctx, b, "chain", round.Number, v))
	requireContent(t, m, b, v, describe(t, m, a, v))
	for _, p := range []Pool{a, b} {
		must(t, errors.Join(m.DeleteCheckpoints(ctx, p, "chain", 0), deleteAll(m, p)))
	}
}

func TestConformanceScrubYieldsToRoundsAndDeletions(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, a, b Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		sourceTree(t, m, a, v)
		out := Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain"}}}
		in := Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain"}}}
		_, err := sendPlainly(ctx, m, out, in)
		must(t, err)
		checkpoints := func() int {
			all, err := listCheckpoints(ctx, m.drivers[b.Driver], b, "chain")
			must(t, err)
			return len(all)
		}
		verify := new(Verification)
		_, err = scrub(ctx, m, out.Sources[0], in.Targets[0], verify, func() {
			setVersion(t, m, a, v, "2")
			round, err := sendPlainly(ctx, m, out, in)
			must(t, errors.Join(err, m.DeleteCheckpoints(ctx, a, "chain", round.Number), m.DeleteCheckpoints(ctx, b, "chain", round.Number)))
			if checkpoints() != 2 {
				t.Error("a round has deleted the checkpoint that is being read")
			}
		})
		if must(t, errors.Join(err, verify.Difference())); checkpoints() != 1 {
			t.Error("the scrub has left its checkpoint")
		}

		deleted := make(chan error)
		_, err = scrub(ctx, m, out.Sources[0], in.Targets[0], new(Verification), func() {
			must(t, m.DeleteCheckpoints(ctx, b, "chain", 0))
			close(deleted)
		})
		requireError(t, err, api.Conflict, "interrupted by the deletion")
		<-deleted
	})
}

func TestVerificationKnowsSubvolumesImagesAndUntrustedReceivers(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		dir := createPool(t, m, Pool{ID: "d", Name: "d", Driver: "dir"})
		rootfs := sourceTree(t, m, p, v)
		in := func(args ...string) {
			_, err := m.host.run(ctx, "sh", "-ec", "cd $0; "+strings.Join(args, "; "), rootfs)
			must(t, err)
		}
		in("mknod null c 1 3", "btrfs subvolume create sub", "btrfs subvolume create sub/inner", "echo x >sub/inner/f",
			"btrfs subvolume snapshot -r sub frozen", "touch -d 2999-01-01 version", "btrfs property set xattr compression zstd")
		block := Volume{ID: "b", Project: "default", Name: "b", ContentType: api.VolumeBlock, Config: map[string]string{"size": "8MiB"}}
		must(t, m.CreateVolume(ctx, p, block, nil))
		image, err := m.drivers["btrfs"].BlockPath(ctx, p, block)
		must(t, err)
		alter(t, image, 5<<20, "data")
		for n, step := range []struct {
			from, to  Pool
			untrusted bool
		}{{p, p, false}, {p, dir, false}, {dir, p, false}, {p, p, true}} {
			next, nextBlock := ContainerVolume(v.ID+"1"), block
			nextBlock.ID, nextBlock.Name = block.ID+"1", block.Name+"1"
			out := Outgoing{Idle: true, Verify: new(Verification), Sources: []Source{{Pool: step.from, Volume: v}, {Pool: step.from, Volume: block}}}
			in := Incoming{Untrusted: step.untrusted, Targets: []Target{{Pool: step.to, Volume: next}, {Pool: step.to, Volume: nextBlock}}}
			if round, err := sendPlainly(ctx, m, out, in); err != nil || !round.Verified {
				t.Fatalf("step %d: %+v, %v", n, round, err)
			}
			v, block = next, nextBlock
		}

		clone := ContainerVolume("clone")
		must(t, errors.Join(m.CloneVolume(ctx, p, v, clone), m.VerifyClone(ctx, p, "c", v, clone)))
		frozen, err := os.Open(filepath.Join(mountPath(t, m, p, clone), "rootfs/frozen"))
		must(t, err)
		must(t, errors.Join(archive.SetSubvolumeReadOnly(int(frozen.Fd()), false), frozen.Close()))
		requireError(t, m.VerifyClone(ctx, p, "c", v, clone), api.CopyDiffers, `"/rootfs/frozen" has other extended attributes`)
		must(t, errors.Join(deleteAll(m, p), deleteAll(m, dir)))
	})
}

func TestFileSessionDuringACopyIsNoDifference(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, p Pool) {
		from := ContainerVolume("1")
		rootfs := sourceTree(t, m, p, from)
		for _, idle := range []bool{false, true} {
			out := Outgoing{Idle: idle, Verify: new(Verification), Sources: []Source{{Pool: p, Volume: from}}}
			in := Incoming{Targets: []Target{{Pool: p, Volume: ContainerVolume(map[bool]string{false: "2", true: "3"}[idle])}}}
			round, err := sendHooked(t.Context(), m, out, in, opCompare, func() {
				names, err := os.ReadDir(rootfs)
				must(t, err)
				n := slices.IndexFunc(names, func(e os.DirEntry) bool { return e.Type().IsRegular() })
				must(t, os.Remove(filepath.Join(rootfs, names[n].Name())))
			})
			if errors.Is(err, api.CopyDiffers) != idle || err == nil && round.Verified {
				t.Errorf("idle %v: %+v, %v", idle, round, err)
			}
		}
	})
}

// btrfs changes the times of a file before it refuses a write, and then does not store them.
func TestVolumeThatHasHitItsQuotaIsEqualToItsCopy(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		from, to := ContainerVolume("1"), ContainerVolume("2")
		from.Config = map[string]string{"size": "8MiB"}
		must(t, m.CreateVolume(t.Context(), p, from, richTree))
		file, err := os.Create(filepath.Join(mountPath(t, m, p, from), "rootfs/log"))
		must(t, err)
		defer file.Close()
		_, err = file.WriteString("stored")
		must(t, errors.Join(err, file.Sync(), writeRandom(file.Name()+".big", 5)))
		if err := writeRandom(file.Name()+".more", 9); err == nil {
			t.Fatal("the quota has no effect")
		}
		must(t, file.Sync())
		compare.NextTick()
		for err == nil {
			_, err = file.Write(make([]byte, 1<<20))
			must(t, file.Sync())
			compare.NextTick()
		}
		out := Outgoing{Idle: true, Verify: new(Verification), Sources: []Source{{Pool: p, Volume: from}}}
		_, err = sendPlainly(t.Context(), m, out, Incoming{Targets: []Target{{Pool: p, Volume: to}}})
		must(t, err)
	})
}

func TestDirPoolOnBtrfsKeepsTheMarksOfSubvolumes(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, host := t.Context(), ContainerVolume("1"), ContainerVolume("host")
		must(t, m.CreateVolume(ctx, p, host, nil))
		disk := t.TempDir()
		must(t, unix.Mount(filepath.Join(mountPath(t, m, p, host), "rootfs"), disk, "", unix.MS_BIND, ""))
		t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
		dir := createPool(t, m, Pool{ID: "d", Name: "d", Driver: "dir", Config: map[string]string{"source": disk}})
		_, err := m.host.run(ctx, "btrfs", "subvolume", "create", filepath.Join(sourceTree(t, m, p, v), "machines"))
		must(t, errors.Join(err, m.CloneVolume(ctx, p, v, v.Snapshot("s1"))))
		out := Outgoing{Idle: true, Verify: new(Verification), Sources: []Source{{Pool: p, Volume: v, Snapshots: []NamedSnapshot{{"one", "s1"}}}}}
		_, err = sendPlainly(ctx, m, out, Incoming{Targets: []Target{{Pool: dir, Volume: v, Snapshots: map[string]string{"s1": "s1"}}}})
		must(t, errors.Join(err, deleteAll(m, dir)))
	})
}

func TestPathThatBtrfsCannotSendGoesAsAFileDelta(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		from := ContainerVolume("1")
		_, err := m.host.run(t.Context(), "bash", "-ec", "cd $0; x=$(printf %0200d 0); for i in $(seq 25); do mkdir $x; cd -P $x; done; echo hi >f",
			sourceTree(t, m, p, from))
		must(t, err)
		out := Outgoing{Idle: true, Verify: new(Verification), Sources: []Source{{Pool: p, Volume: from, Name: "c"}}}
		in := Incoming{Targets: []Target{{Pool: p, Volume: ContainerVolume("2")}}}
		_, err = sendPlainly(t.Context(), m, out, in)
		if err != nil { // a later kernel may send it
			requireError(t, err, api.TooLarge, "c has a path of more than 4,096 bytes")
			_, err = sendPlainly(t.Context(), m, out, in)
		}
		must(t, err)
	})
}
