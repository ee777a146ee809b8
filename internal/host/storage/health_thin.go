package storage

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A thinPool is the status of a device-mapper thin pool; see Documentation/admin-guide/device-mapper of Linux.
type thinPool struct {
	name string
	// full is true if the pool is out of data or metadata space.
	full bool
	// damaged is true if the pool has turned read-only after a failed metadata operation. It then still accepts writes to
	// allocated blocks, such as the probe's.
	damaged bool
	// data and metadata are the used parts, from 0 to 1.
	data, metadata float64
	// size is the space for data, in bytes.
	size float64
}

// thinPools returns the thin pools of the stack.
func (s diskStack) thinPools(ctx context.Context, run runner) (pools []thinPool) {
	if len(s.mapped) == 0 {
		return nil
	}
	out, _ := run(ctx, "dmsetup", "status", "--noflush", "--target", "thin-pool")
	for line := range strings.Lines(out) {
		if pool := parseThinPool(line); slices.Contains(s.mapped, pool.name) {
			pools = append(pools, pool)
		}
	}
	return pools
}

// findThinPool describes the first thin pool of the stack for which matches is true, or returns "".
func (s diskStack) findThinPool(ctx context.Context, run runner, matches func(thinPool) bool) string {
	for _, pool := range s.thinPools(ctx, run) {
		if matches(pool) {
			return fmt.Sprintf("the thin pool '%s'", pool.name)
		}
	}
	return ""
}

func (s diskStack) fullThinPool(ctx context.Context, run runner) string {
	return s.findThinPool(ctx, run, func(p thinPool) bool { return p.full })
}

func (s diskStack) damagedThinPool(ctx context.Context, run runner) string {
	return s.findThinPool(ctx, run, func(p thinPool) bool { return p.damaged })
}

// parseThinPool parses "NAME: START LENGTH thin-pool TRANSACTION USED/TOTAL USED/TOTAL ROOT MODE FLAGS...", where the
// metadata blocks come before the data blocks.
func parseThinPool(line string) thinPool {
	name, status, _ := strings.Cut(line, ": ")
	fields := strings.Fields(status)
	if len(fields) < 8 {
		return thinPool{name: name}
	}
	metadata, data, mode, flags := fields[4], fields[5], fields[7], fields[8:]
	sectors, _ := strconv.ParseFloat(fields[1], 64)
	return thinPool{
		name: name, size: sectors * 512,
		// A metadata transaction that fails for lack of space returns the blocks that it had taken.
		full:    isUsedUp(metadata, 1) || isUsedUp(data, 0) || mode == "out_of_data_space",
		damaged: mode == "ro" && slices.Contains(flags, "needs_check"),
		data:    usedRatio(data), metadata: usedRatio(metadata),
	}
}

// usedRatio returns the value of USED/TOTAL, or 0 if that is malformed.
func usedRatio(fraction string) float64 {
	used, total, _ := parseTwoNumbers(strings.Replace(fraction, "/", " ", 1), nil)
	return ratio(used, total)
}

// isUsedUp reports whether USED/TOTAL leaves at most that percentage free.
func isUsedUp(fraction string, freePercent uint64) bool {
	used, total, err := parseTwoNumbers(strings.Replace(fraction, "/", " ", 1), nil)
	return err == nil && used >= total-total*freePercent/100
}
