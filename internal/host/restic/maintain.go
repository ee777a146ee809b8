package restic

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
)

// Forget deletes snapshots, whose data remain until Prune. A snapshot that does not exist is no error.
func (c *Client) Forget(ctx context.Context, r Repository, ids []string) error {
	if i := slices.IndexFunc(ids, func(id string) bool { return !isID(id) }); i >= 0 {
		return noSnapshot(ids[i])
	}
	for batch := range slices.Chunk(ids, 1000) {
		if err := c.delete(ctx, r, command{kind: bulk, args: append([]string{"forget"}, batch...)}); err != nil {
			return err
		}
	}
	return nil
}

// Prune deletes the data that no snapshot needs. It locks out all writers.
func (c *Client) Prune(ctx context.Context, r Repository) error {
	return c.delete(ctx, r, command{kind: upload, args: []string{"prune"}})
}

// delete runs a command that deletes files. restic can succeed although the repository has refused that.
func (c *Client) delete(ctx context.Context, r Repository, cmd command) error {
	cmd.onWarning = func(message string) error {
		if strings.HasPrefix(message, "Remove(") && !isMissing.MatchString(message) {
			return classify(r, message)
		}
		return skippedSnapshot(r, message)
	}
	return c.runLocked(ctx, r, cmd)
}

// Expired returns the sorted IDs of the snapshots, given oldest first, that the policy does not keep. Each host's snapshots are
// one group. restic's own forget is not used, because it would count incomplete snapshots too.
//
// A snapshot that is later than now is kept, and not counted. A wrong clock has dated it, and it would displace every new one.
func (k Keep) Expired(snapshots []Snapshot, now time.Time) (ids []string) {
	if k == (Keep{}) {
		return nil
	}
	groups := map[string][]Snapshot{}
	for _, s := range snapshots {
		if !s.Time.After(now) {
			groups[s.Host] = append(groups[s.Host], s)
		}
	}
	for _, group := range groups {
		ids = append(ids, k.expiredOfHost(group)...)
	}
	slices.Sort(ids)
	return ids
}

// expiredOfHost has restic's rules: one that is not used up also keeps the oldest snapshot, and a negative count is unlimited.
func (k Keep) expiredOfHost(snapshots []Snapshot) (ids []string) {
	left := []int{k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly}
	previous := make([]string, len(left))
	for i, s := range slices.Backward(snapshots) {
		t := s.Time.UTC()
		periods := []string{
			s.ID, t.Format("2006010215"), t.Format("20060102"), fmt.Sprint(t.ISOWeek()), t.Format("200601"), t.Format("2006"),
		}
		kept := false
		for rule, period := range periods {
			if left[rule] != 0 && (period != previous[rule] || i == 0) {
				left[rule]--
				previous[rule], kept = period, true
			}
		}
		if !kept {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

var packCount = regexp.MustCompile(`(\d+) / (\d+) packs$`)

// Check verifies the structure of the repository, and reads the data of one part out of at most 256, counted from 1. It reads no
// data if of is 0. It fails with ErrDamaged for damage, and locks out all writers. restic reports its progress in packs, not in bytes.
func (c *Client) Check(ctx context.Context, r Repository, part, of int, progress Progress) error {
	cmd := command{kind: bulk, args: []string{"check"}}
	if of != 0 {
		if part < 1 || part > of || of > 256 {
			return api.Errorf(api.BadRequest, "Invalid part %d/%d of a repository's data", part, of).WithHint("use 1 to 256 parts")
		}
		cmd.args = append(cmd.args, fmt.Sprintf("--read-data-subset=%d/%d", part, of))
	}
	cmd.onLine = func(line []byte) error {
		if match := packCount.FindSubmatch(line); match != nil {
			done, _ := strconv.ParseInt(string(match[1]), 10, 64)
			total, _ := strconv.ParseInt(string(match[2]), 10, 64)
			progress.report(done, total)
		}
		return nil
	}
	return c.runLocked(ctx, r, cmd)
}
