// Package fence lets the kernel take a network interface off the network at a deadline.
//
// A fence is a BPF filter on both directions of the interface, which compares the boot clock with a deadline in a map. It
// needs no process to close, and is not affected by firewall rules or the wall clock. The deadline is absolute, so writing
// it too late does not open the fence. The filter lasts as long as the interface, and any process can open it again.
//
// Interfaces are identified by index, because a name may pass to another container's interface.
package fence

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// name identifies the program, its map and its filters in tc and bpftool.
	name = "incus_fence"
	// priority puts the filters before all others.
	priority = 1
)

var directions = []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS}

// Now returns the time since the boot, including suspension. Deadlines are readings of this clock.
func Now() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) // every supported kernel has it
	return time.Duration(ts.Nano())
}

// A Fence is a handle of the fence on one interface. It has no effect once the interface is gone.
type Fence struct{ deadline *ebpf.Map }

// Check reports why a fence would not work for this process. It runs the filter with a past and a future deadline, because
// BPF reads the host's boot clock, whereas Now has the offset of the process's time namespace.
func Check() error {
	f, program, err := load(0)
	if err != nil {
		return err
	}
	defer program.Close()
	defer f.Close()
	if isOpen, err := f.passes(program, Now()); err != nil || isOpen {
		return cmp.Or(err, errShiftedClock)
	}
	for margin := 10 * time.Millisecond; ; margin *= 2 {
		deadline := Now() + margin
		if isOpen, err := f.passes(program, deadline); err != nil || isOpen {
			return err
		}
		if Now() < deadline { // otherwise this process was delayed, and the fence has closed with good reason
			return errShiftedClock
		}
	}
}

var errShiftedClock = errors.New("the boot clock of this process differs from the kernel's; run incusd outside a time namespace")

// passes reports whether the fence's program lets a packet pass under a deadline.
func (f *Fence) passes(program *ebpf.Program, deadline time.Duration) (bool, error) {
	if err := f.SetDeadline(deadline); err != nil {
		return false, err
	}
	const minFrame = 60 // bytes of an Ethernet frame
	verdict, err := program.Run(&ebpf.RunOptions{Data: make([]byte, minFrame)})
	if err != nil {
		return false, fmt.Errorf("run a BPF program: %w", err)
	}
	return verdict != uint32(netlink.TC_ACT_SHOT), nil
}

// Attach fences an interface with a deadline, atomically replacing any earlier fence, whose handles lose their effect. It
// fails with unix.ENODEV if the interface does not exist.
func Attach(index int, deadline time.Duration) (*Fence, error) {
	f, program, err := load(deadline)
	if err != nil {
		return nil, err
	}
	defer program.Close()
	err = netlink.QdiscReplace(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT,
	}})
	for _, direction := range directions {
		if err == nil {
			err = netlink.FilterReplace(&netlink.BpfFilter{
				FilterAttrs: netlink.FilterAttrs{LinkIndex: index, Parent: direction, Handle: 1, Priority: priority, Protocol: unix.ETH_P_ALL},
				Fd:          program.FD(), Name: name, DirectAction: true,
			})
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("attach the filters: %w", err), f.Close())
	}
	return f, nil
}

// Open returns the fence of an interface, or nil unless both directions have the same one.
func Open(index int) (*Fence, error) {
	found, err := filters(index)
	if err != nil || len(found) != len(directions) || found[0].Id != found[1].Id {
		return nil, err
	}
	program, err := ebpf.NewProgramFromID(ebpf.ProgramID(found[0].Id))
	if err != nil {
		return nil, fmt.Errorf("open the fence: %w", err)
	}
	defer program.Close()
	info, err := program.Info()
	if err != nil {
		return nil, fmt.Errorf("open the fence: %w", err)
	}
	ids, _ := info.MapIDs()
	if len(ids) != 1 {
		return nil, nil
	}
	deadline, err := ebpf.NewMapFromID(ids[0])
	if err != nil {
		return nil, fmt.Errorf("open the fence: %w", err)
	}
	return &Fence{deadline}, nil
}

// Detach removes the fence of an interface, if it has one.
func Detach(index int) error {
	found, err := filters(index)
	for _, filter := range found {
		err = errors.Join(err, netlink.FilterDel(filter))
	}
	return err
}

// SetDeadline changes when the interface stops passing packets. A later deadline opens a closed fence.
func (f *Fence) SetDeadline(deadline time.Duration) error {
	return f.deadline.Put(uint32(0), uint64(max(deadline, 0)))
}

// Deadline returns the deadline that is in effect.
func (f *Fence) Deadline() (time.Duration, error) {
	var deadline uint64
	err := f.deadline.Lookup(uint32(0), &deadline)
	return time.Duration(deadline), err
}

// Close releases the handle. The fence stays.
func (f *Fence) Close() error { return f.deadline.Close() }

// filters returns the fence's filters on an interface; none if it does not exist.
func filters(index int) (found []*netlink.BpfFilter, err error) {
	for _, direction := range directions {
		all, err := netlink.FilterList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}, direction)
		if err != nil {
			return nil, fmt.Errorf("list the filters: %w", err)
		}
		for _, filter := range all {
			if bpf, ok := filter.(*netlink.BpfFilter); ok && bpf.Name == name {
				found = append(found, bpf)
			}
		}
	}
	return found, nil
}

// load creates a map with the deadline, and the program that enforces it.
func load(deadline time.Duration) (*Fence, *ebpf.Program, error) {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	if err != nil {
		return nil, nil, fmt.Errorf("create a BPF map: %w", err)
	}
	f := &Fence{m}
	if err := f.SetDeadline(deadline); err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: name, Type: ebpf.SchedCLS, License: "Apache-2.0", Instructions: asm.Instructions{
		asm.FnKtimeGetBootNs.Call(),
		asm.LoadMapValue(asm.R1, m.FD(), 0),
		asm.LoadMem(asm.R1, asm.R1, 0, asm.DWord),
		asm.JLT.Reg(asm.R0, asm.R1, "pass"),
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_SHOT)),
		asm.Return(),
		asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_UNSPEC)).WithSymbol("pass"), // other filters still apply
		asm.Return(),
	}})
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("load a BPF program: %w", err), f.Close())
	}
	return f, program, nil
}
