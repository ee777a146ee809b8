package state

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// The limits of the tables are cluster-wide, so a restricted project gets only a share of each. A table declares what its rows
// are charged, and checkShares ends every command, so that no command can bypass a share. Like a project's limits, a share
// rejects only growth.

const (
	// ShareKey is the percentage of each cluster-wide limit that a restricted project may use, and DefaultShare its default.
	ShareKey     = "restricted.share"
	DefaultShare = 10
)

// A sharedLimit is a cluster-wide limit of which restricted projects get a share. noun names its unit in messages.
type sharedLimit struct {
	noun  string
	total int
}

// A charge is an amount of a sharedLimit that a project uses.
type charge struct {
	limit   sharedLimit
	project string
	amount  int
}

func (c *charge) key() string { return c.project + separator + c.limit.noun }

// chargeTable has the sum of the charges by project and limit. It is derived, so it is neither in tables nor in snapshots.
var chargeTable = &table[charge]{name: "charge", indexes: []index[charge]{{name: primary, key: (*charge).key}}}

// perRow returns the charges of a table whose rows each count once for their project.
func perRow[T any](noun string, total int, project func(*T) string) func(*readTx, *T) []charge {
	return func(_ *readTx, row *T) []charge { return []charge{{sharedLimit{noun, total}, project(row), 1}} }
}

// charged returns how much of c's limit its project uses.
func charged(txn *memdb.Txn, c charge) int {
	if sum, ok := chargeTable.get(txn, primary, c.key()); ok {
		return sum.amount
	}
	return 0
}

// addCharge updates the sums when a row is added (n is 1) or removed (n is -1).
func (tx *transaction) addCharge(c charge, n int) {
	if c.amount == 0 || c.project == "" {
		return
	}
	c.amount = charged(tx.Txn, c) + n*c.amount
	if c.amount == 0 {
		chargeTable.drop(tx, &c)
		return
	}
	chargeTable.put(tx, &c)
	isSame := func(other charge) bool { return other.limit == c.limit && other.project == c.project }
	if tx.before != nil && n > 0 && !slices.ContainsFunc(tx.charges, isSame) {
		tx.charges = append(tx.charges, c)
	}
}

// sharePercent returns the value of ShareKey, whether or not the project is restricted.
func (p *Project) sharePercent() int {
	percent, _ := strconv.Atoi(p.Config[ShareKey])
	return cmp.Or(percent, DefaultShare)
}

// shareOf returns how much of a cluster-wide total a project may use, and whether that is only a share. It also is for the
// objects that a restricted client adds to the project from which its own project inherits them.
func (tx *readTx) shareOf(project string, total int) (share int, isLimited bool) {
	p, ok := projectOf(tx.Txn, project)
	if !ok || !tx.has(featureTenantShares) || !p.restricted() && tx.mayDisclose(project) {
		return total, false
	}
	return total * p.sharePercent() / 100, true
}

// restoresRows reports whether the command gives rows back to existing data, so that no share or reservation may reject it.
func (tx *transaction) restoresRows() bool {
	return tx.recovers || tx.isRollback() || tx.cmd.Kind == KindInstanceRecover || tx.cmd.Kind == KindEntityRecover
}

// checkShares rejects a command that has increased a project's use of a limit beyond its share.
func (tx *transaction) checkShares() error {
	if tx.restoresRows() {
		return nil
	}
	for _, c := range tx.charges {
		used := charged(tx.Txn, c)
		if used <= charged(tx.before, c) {
			continue
		}
		if share, isLimited := tx.shareOf(c.project, c.limit.total); isLimited && used > share {
			return api.Errorf(api.ProjectLimit, "Project %q would exceed its share of %d %s", c.project, share, c.limit.noun).
				WithHint("delete unused ones, or let an administrator raise the project's %s", ShareKey)
		}
	}
	return nil
}

func entityCharges(_ *readTx, e *Entity) []charge {
	if e.Kind == EntityVolume {
		return []charge{{sharedLimit{"storage volumes", MaxVolumes}, e.Project, 1}}
	}
	return []charge{{sharedLimit{"networks", MaxEntities}, e.Project, 1}} // a pool is in no project
}

func snapshotCharges(_ *readTx, s *Snapshot) []charge {
	return []charge{
		{sharedLimit{"snapshots", MaxAllSnapshots}, s.Project, 1},
		{sharedLimit{"bytes of configuration in snapshots", MaxAllSnapshotBytes}, s.Project, s.rowBytes()},
	}
}

func forwardCharges(tx *readTx, f *Forward) []charge {
	network, ok := entityTable.get(tx.Txn, primary, f.NetworkID)
	if !ok && tx.before != nil { // the forward is being dropped with it
		network, ok = entityTable.get(tx.before, primary, f.NetworkID)
	}
	if !ok {
		return nil
	}
	return []charge{{sharedLimit{"network forwards", MaxForwards}, network.Project, 1}}
}
