package hosts

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// A chaosFault injects a fault that concerns a database, checks what must hold while it lasts, and heals it.
type chaosFault struct {
	name string
	run  func(c *chaos, db *database)
}

var chaosFaults = []chaosFault{
	{"power cut of the owner", func(c *chaos, db *database) { c.failOver(c.owner(db), c.cutPower) }},
	{"failed pool of the owner", ownersPoolFails},
	{"power cut after an attach", powerCutAfterAttach},
	{"failed pool of the holder, later a partition of the owner", holderDegradesFirst((*chaos).failPool)},
	{"failed pool of the holder during a partition of the owner", holderFailsDuringPartition},
	{"partition of the owner", func(c *chaos, db *database) { c.failOver(c.owner(db), c.partition) }},
	{"killed daemon", func(c *chaos, db *database) { c.endure(c.killDaemon(c.involved(db))) }},
	{"hung daemon", func(c *chaos, db *database) { c.endure(c.hangDaemon(c.involved(db))) }},
	{"slow system disk", func(c *chaos, db *database) { c.endure(c.slowSystemDisk(c.involved(db))) }},
	{"full system disk", func(c *chaos, db *database) { c.endure(c.fillSystemDisk(c.involved(db))) }},
	{"slow pool", func(c *chaos, db *database) { c.endure(c.slowPool(c.involvedServer(db), c.poolOf(db))) }},
	{"full pool", func(c *chaos, db *database) { c.endure(c.fillPool(c.involvedServer(db), c.poolOf(db))) }},
	{"full pool of the holder, later a partition of the owner", holderDegradesFirst((*chaos).fillPool)},
	{"power cut during any operation", func(c *chaos, db *database) { c.failOver(c.involved(db), c.cutPower) }},
	{"partition during any operation", func(c *chaos, db *database) { c.failOver(c.involved(db), c.partition) }},
	{"short power cut", func(c *chaos, db *database) { c.briefly(c.cutPower(c.involved(db))) }},
	{"short partition", func(c *chaos, db *database) { c.briefly(c.partition(c.involved(db))) }},
	{"power cut of all members", powerCutOfAll},
	{"clean shutdown of the owner, and a manual takeover", ownerShutsDown},
	{"stalled system disk", func(c *chaos, db *database) { c.briefly(c.stallSystemDisk(c.involved(db))) }},
	{"one-way link", func(c *chaos, db *database) { c.briefly(c.cutOneWay(c.involved(db))) }},
	{"interrupted handover of leadership", interruptHandover},
	{"overlapping faults", overlapFaults},
	{"rolling reboot", rollingReboot()},
	{"rolling reboot with a fault", rollingReboot((*chaos).killDaemon, (*chaos).hangDaemon, (*chaos).partition, (*chaos).cutOneWay)},
}

// endure lets a fault last long enough for a takeover, which it must not cause.
func (c *chaos) endure(heal func()) {
	time.Sleep(probeTime + c.takeoverTime)
	heal()
}

// briefly heals a fault at any stage of a takeover.
func (c *chaos) briefly(heal func()) {
	c.pause(0, c.takeoverTime)
	heal()
}

// failOver fails a member, and requires that its protected containers run elsewhere before it returns.
func (c *chaos) failOver(m *machine, fail func(*machine) (heal func())) {
	var heal func()
	promises := c.promisesAround(m, "", func() { heal = fail(m) })
	c.requireKept(promises)
	c.pause(0, 3*time.Second)
	heal()
}

func ownersPoolFails(c *chaos, db *database) {
	owner, pool := c.owner(db), c.poolOf(db)
	var heal func()
	promises := c.promisesAround(owner, pool, func() { heal = c.failPool(owner, pool) })
	c.requireKept(promises)
	heal()
}

// powerCutAfterAttach cuts the power as soon as the database with its new volume is reported as protected.
func powerCutAfterAttach(c *chaos, db *database) {
	c.reserve(db)
	u := c.newUser("admin")
	u.via = c.responsive()
	c.require("a volume is attached", func() error {
		if !u.attach(db) {
			return errors.New("see the timeline")
		}
		return nil
	})
	c.failOver(c.owner(db), c.cutPower)
}

// holderDegradesFirst gives the cluster time to notice the holder's pool. If the database is then still reported as protected,
// it must survive the loss of its owner. In any case it must run when the owner is back.
func holderDegradesFirst(degrade func(c *chaos, m *machine, pool string) (heal func())) func(*chaos, *database) {
	return func(c *chaos, db *database) {
		owner, holder := c.roles(db)
		pool := c.poolOf(db)
		repair := degrade(c, holder, pool)
		c.awaitDetection(holder, pool)
		c.failOver(owner, c.partition)
		c.requireService(db)
		repair()
	}
}

// awaitDetection waits until no database relies on a holder's pool, or the cluster has had the time to find out.
func (c *chaos) awaitDetection(holder *machine, pool string) {
	relies := func(db *database) bool {
		r := c.replicas()[db.name]
		return r.Holder == holder.name && r.Failover == api.FailoverProtected && uses(c.disks(db), pool)
	}
	_ = awaitUnderLoad(0.5, time.Second, poll.True(func() bool { return !slices.ContainsFunc(c.databases, relies) }))
	c.pause(0, 5*time.Second) // another member may become the holder
}

// holderFailsDuringPartition leaves the cluster no time to notice the holder's pool. A takeover cannot succeed, so the owner
// must run the container again when it is back.
func holderFailsDuringPartition(c *chaos, db *database) {
	owner, holder := c.roles(db)
	pool := c.poolOf(db)
	reconnect := c.partition(owner)
	c.pause(0, c.takeoverTime/3)
	repair := c.failPool(holder, pool)
	c.endure(reconnect)
	c.requireService(db)
	repair()
}

// powerCutOfAll boots one member too late for the failover timeout. Its containers must wait for it, and lose nothing.
func powerCutOfAll(c *chaos, _ *database) {
	for _, m := range c.members {
		m.unplug()
	}
	var boots []func()
	for _, m := range c.members {
		boots = append(boots, c.cutPower(m))
	}
	c.episode.failed = nil
	c.rng.Shuffle(len(boots), reflect.Swapper(boots))
	for _, boot := range boots[1:] {
		boot()
		c.pause(0, 2*time.Second)
	}
	c.endure(boots[0])
}

// ownerShutsDown requires that the replica has all writes after a clean shutdown. If the owner stays off for a minute, the holders
// take over by themselves: the other database, and this one too if the promotion is late.
func ownerShutsDown(c *chaos, db *database) {
	for _, other := range c.databases {
		c.reserve(other)
	}
	owner := c.owner(db)
	c.logf("%s shuts down", owner.name)
	if _, err := c.runLogged("admin", owner, "admin", "shutdown"); err != nil {
		c.violated("the shutdown of %s has failed: %v", owner.name, err)
	}
	owner.stop()
	owner.powerOff(false)
	c.episode.shutDown = owner.name
	c.require(db.name+" is promoted", func() error {
		if c.replicas()[db.name].Owner != owner.name { // another promotion would be a switchover to the former owner
			return nil
		}
		_, err := c.runLogged("admin", c.responsive(), "replica", "promote", db.name, "--yes")
		return err
	})
	c.requireService(db)
	c.logf("%s boots", owner.name)
	owner.powerOn()
}

// interruptHandover unplugs the leader while it hands over to a voter whose disk stalls. The former leader must be able to
// lead again.
func interruptHandover(c *chaos, _ *database) {
	leader := c.withRole(api.RoleDatabaseLeader, nil)
	successor := c.withRole(api.RoleDatabase, leader)
	thaw := c.stallSystemDisk(successor)
	var requests sync.WaitGroup
	requests.Go(func() {
		_, _ = c.runLogged("admin", leader, "config", "set", fmt.Sprint("user.handover=", c.names.Add(1)))
		for range 3 {
			_, _ = c.runLogged("admin", leader, "admin", "cluster", "transfer-leader", successor.name) // each is likely to fail
		}
	})
	c.pause(500*time.Millisecond, 2*time.Second)
	reconnect := c.partition(leader)
	c.pause(time.Second, 3*time.Second)
	reconnect()
	thaw()
	requests.Wait()
	c.requireLive()
	_, _ = c.runLogged("admin", leader, "admin", "cluster", "transfer-leader", leader.name) // a user may have evacuated it
}

// withRole returns a member that has a database role, other than except.
func (c *chaos) withRole(role string, except *machine) (found *machine) {
	c.require("a member has the role "+role, func() error {
		var members []api.ClusterMember
		list, err := c.run(c.responsive(), "cluster", "list", "-f", "json")
		if err == nil {
			err = json.Unmarshal([]byte(list), &members)
		}
		for _, m := range members {
			if found = c.member(m.ServerName); found != except && slices.Contains(m.Roles, role) {
				return nil
			}
		}
		return cmp.Or(err, errors.New("none has"))
	})
	return found
}

// overlapFaults begins a fault of a second member before that of the first has ended, which may cost the quorum.
func overlapFaults(c *chaos, db *database) {
	faults := []func(*machine) (heal func()){c.stallSystemDisk, c.cutOneWay, c.partition, c.killDaemon, c.hangDaemon}
	first := c.involved(db)
	second := pick(c.rng, slices.DeleteFunc(slices.Clone(c.members), func(m *machine) bool { return m == first }))
	c.mayFailOver(first) // without a quorum, a guard may find no way to renew its leases
	c.mayFailOver(second)
	healFirst := pick(c.rng, faults)(first)
	c.pause(0, 3*time.Second)
	healSecond := pick(c.rng, faults)(second)
	c.briefly(healFirst)
	c.briefly(healSecond)
}

// roles returns the owner and the holder of a protected database, which no user changes afterwards.
func (c *chaos) roles(db *database) (owner, holder *machine) {
	c.reserve(db)
	r := c.awaitProtected(db)
	return c.member(r.Owner), c.member(r.Holder)
}

func (c *chaos) owner(db *database) *machine {
	owner, _ := c.roles(db)
	return owner
}

// involved returns the owner or the holder of a database, or less often any member. Any operation may be running.
func (c *chaos) involved(db *database) *machine {
	r, other := c.replicas()[db.name], pick(c.rng, c.members)
	return cmp.Or(c.member(pick(c.rng, []string{r.Owner, r.Owner, r.Holder, r.Holder, ""})), other)
}

// involvedServer is involved without a witness.
func (c *chaos) involvedServer(db *database) *machine {
	if m := c.involved(db); len(m.pools) > 0 {
		return m
	}
	return c.servers[0]
}

// poolOf returns the pool of one of a database's disks.
func (c *chaos) poolOf(db *database) string {
	return pick(c.rng, slices.Sorted(maps.Values(c.disks(db))))
}

// The following methods inject one fault each, and return the function that heals it.

func (c *chaos) cutPower(m *machine) (heal func()) {
	c.logf("%s loses power", m.name)
	c.mayFailOver(m)
	m.powerOff(true)
	return func() {
		c.logf("%s boots", m.name)
		m.powerOn()
	}
}

// partition cuts a member off from the others. The client still reaches its containers.
func (c *chaos) partition(m *machine) (heal func()) {
	c.mayFailOver(m)
	c.filter.isolate(m.host)
	return c.impair(m, "is partitioned", func() { c.filter.reconnect(m.host) })
}

// cutOneWay drops the packets to a member, or those from it.
func (c *chaos) cutOneWay(m *machine) (heal func()) {
	c.mayFailOver(m)
	how, drop := "receives nothing", c.filter.dropInput
	if c.rng.IntN(2) == 0 {
		how, drop = "sends nothing", c.filter.dropOutput
	}
	drop(m.host)
	return c.impair(m, how, func() { c.filter.reconnect(m.host) })
}

func (c *chaos) stallSystemDisk(m *machine) (heal func()) {
	c.mayFailOver(m)
	return c.impair(m, "has a stalled system disk", m.freeze(m.state))
}

func (c *chaos) killDaemon(m *machine) (heal func()) {
	m.kill()
	return c.impair(m, "has lost its daemon", m.spawn)
}

func (c *chaos) hangDaemon(m *machine) (heal func()) {
	c.must(m.daemon.Signal(syscall.SIGSTOP))
	return c.impair(m, "has a hung daemon", func() { c.must(m.daemon.Signal(syscall.SIGCONT)) })
}

func (c *chaos) slowSystemDisk(m *machine) (heal func()) {
	iops := pick(c.rng, []int{3, 10, 30})
	return c.impair(m, fmt.Sprintf("writes to its system disk at %d IOPS", iops), m.throttle(m.state, iops))
}

func (c *chaos) fillSystemDisk(m *machine) (heal func()) {
	return c.impair(m, "has a full system disk", m.fill(m.state))
}

func (c *chaos) slowPool(m *machine, pool string) (heal func()) {
	iops := pick(c.rng, []int{3, 10, 30})
	return c.impair(m, fmt.Sprintf("writes to the pool %s at %d IOPS", pool, iops), m.throttle(m.pools[pool].mountpoint, iops))
}

func (c *chaos) fillPool(m *machine, pool string) (heal func()) {
	free := m.fill(m.pools[pool].mountpoint)
	c.logf("the pool %s of %s is full", pool, m.name)
	return func() {
		free()
		c.logf("the pool %s of %s has space", pool, m.name)
	}
}

// failPool makes all I/O of a pool's disk fail. The disk works again, with its synced data, after a power cycle.
func (c *chaos) failPool(m *machine, pool string) (heal func()) {
	c.logf("the pool %s of %s fails", pool, m.name)
	c.mayFailOver(m)
	c.failedPools.Add(1)
	m.pools[pool].Cut()
	return func() {
		boot := c.cutPower(m)
		c.failedPools.Add(-1)
		boot()
	}
}

// impair keeps the test's own queries away from a member until a fault is healed.
func (c *chaos) impair(m *machine, how string, heal func()) func() {
	c.logf("%s %s", m.name, how)
	m.impaired = true
	return func() {
		heal()
		m.impaired = false
		c.logf("%s no longer %s", m.name, how)
	}
}

// mayFailOver records that a member has a fault that justifies a takeover.
func (c *chaos) mayFailOver(m *machine) {
	c.fenceable.Store(true)
	c.episode.failed = append(c.episode.failed, m.name)
}
