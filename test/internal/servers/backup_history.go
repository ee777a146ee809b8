package servers

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A BackupHistory runs a random sequence of writes, backups, prunes, restores, renames, moves, deletions and losses of members. It
// judges each restore by a model of the files in memory, which shares nothing with the backups, and reads them inside the container.
//
// The server needs a repository "offsite", and a MapWriteImage with the alias "tiny".
type BackupHistory struct {
	T *testing.T
	// Shell runs a script with sh -e on a server that is never lost, and returns its trimmed output. It fails the test if the script fails.
	Shell func(script string) string
	Pools []string
	// Members is empty for a standalone server, on which instances move between the pools.
	Members []string
	// Lose destroys a member that is not the first, and removes it from the cluster. Replace then joins a new server under its name.
	Lose, Replace func(member string)

	random    *rand.Rand
	instances []*modelInstance
	serial    int
}

// MapWriteImage returns the file of a TinyImage that has the program of test/vm/testdata/mapwrite as /mapwrite.
func MapWriteImage(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "mapwrite")
	Must(t, ".", []string{"CGO_ENABLED=0"}, "go", "build", "-trimpath", "-buildvcs=false", "-o", program, "incusd/test/vm/testdata/mapwrite")
	return Image(t, "cp "+program+" rootfs/mapwrite")
}

// historyFiles is the number of files in each of an instance's root disk and volume.
const historyFiles = 60

// historyNames are so few that instances inherit each other's names.
var historyNames = []string{"red", "green", "blue", "white"}

type modelInstance struct {
	name string
	// lines has the one line of each file, and saved those in the latest backup. saved is nil if there is no backup, or if files were
	// written during it.
	lines, saved []string
}

// Run creates the instances, takes each kind of step in a random order in each round, and finally restores a last backup of each
// instance. It deletes the instances when the test ends.
func (h *BackupHistory) Run(seed uint64, rounds int) {
	h.random = rand.New(rand.NewPCG(seed, 0))
	h.Shell("incus profile set default backups.repository=offsite backups.keep=last=1")
	h.T.Cleanup(func() { h.Shell("for name in $(incus list -f csv -c n); do incus delete --force $name; done") })
	for n := range max(len(h.Members), len(h.Pools)) {
		i := &modelInstance{name: historyNames[n]}
		h.instances = append(h.instances, i)
		h.create(i, n)
		h.backUp(i)
	}
	steps := []func(*modelInstance){h.write, h.backUp, h.writeDuringBackup, h.writeDuringBackup, h.prune, h.restore, h.rename, h.move, h.recreate}
	if h.Lose != nil {
		steps = append(steps, h.loseMember)
	}
	for range rounds {
		for _, n := range h.random.Perm(len(steps)) {
			steps[n](h.instances[h.random.IntN(len(h.instances))])
		}
	}
	for _, i := range h.instances {
		h.backUp(i)
	}
	h.prune(nil)
	for _, i := range h.instances {
		h.restore(i)
	}
	h.run("incus backup verify offsite")
}

func (h *BackupHistory) run(format string, args ...any) string {
	h.T.Helper()
	script := fmt.Sprintf(format, args...)
	h.T.Log(script)
	return h.Shell(script)
}

// nextLine returns a text that no file has had. All have one length, so a write does not change a file's size.
func (h *BackupHistory) nextLine() string {
	h.serial++
	return fmt.Sprintf("line-%06d", h.serial)
}

// forFiles returns the script that runs a command for the files $f with the indexes first, first+stride and so on. Even indexes are on
// the root disk, and odd ones in the volume.
func forFiles(first, stride int, command string) string {
	const loop = `n=%d; while [ $n -lt %d ]; do f=/root/file$n; [ $((n %% 2)) = 0 ] || f=/data/file$n; %s; n=$((n + %d)); done`
	return fmt.Sprintf(loop, first, 2*historyFiles, command, stride)
}

// create gives the instance new data, in the pool and on the member with an index. Its volume is called "data" if that name is free
// there, so that several members have a volume of that name.
func (h *BackupHistory) create(i *modelInstance, place int) {
	pool, target := h.Pools[place%len(h.Pools)], ""
	if len(h.Members) > 0 {
		target = " --target " + h.Members[place%len(h.Members)]
	}
	line := h.nextLine()
	i.lines, i.saved = slices.Repeat([]string{line}, 2*historyFiles), nil
	h.run(`volume=data; ! incus storage volume show %[2]s data%[3]s >/dev/null 2>&1 || volume=%[4]s
		incus storage volume create %[2]s $volume%[3]s; incus create tiny %[1]s -s %[2]s%[3]s
		incus config device add %[1]s data disk pool=%[2]s source=$volume path=/data; incus start %[1]s
		incus exec %[1]s -- sh -ec '%[5]s'`, i.name, pool, target, line, forFiles(0, 1, "echo "+line+" >$f"))
}

// overwrite changes some files in the model, and returns the script that changes them in place, by write or through a mapping.
func (h *BackupHistory) overwrite(i *modelInstance, pause string) string {
	line, first, stride := h.nextLine(), h.random.IntN(3), 1+2*h.random.IntN(2)
	for n := first; n < len(i.lines); n += stride {
		i.lines[n] = line
	}
	command := []string{"/mapwrite $f " + line, "echo " + line + " 1<>$f"}[h.random.IntN(2)]
	return fmt.Sprintf("incus exec %s -- sh -ec '%s' </dev/null", i.name, forFiles(first, stride, command+pause))
}

func (h *BackupHistory) write(i *modelInstance) { h.run("%s", h.overwrite(i, "")) }

func (h *BackupHistory) backUp(i *modelInstance) {
	h.run("incus backup create %s", i.name)
	i.saved = slices.Clone(i.lines)
}

func (h *BackupHistory) writeDuringBackup(i *modelInstance) {
	h.run("%s & incus backup create %s; wait $!", h.overwrite(i, "; busybox usleep 10000"), i.name)
	i.saved = nil
}

func (h *BackupHistory) prune(*modelInstance) { h.run("incus backup prune offsite") }

// diverge makes sure that the model knows the latest backup, and then writes what a restore has to undo.
func (h *BackupHistory) diverge(i *modelInstance) {
	if i.saved == nil {
		h.backUp(i)
	}
	h.write(i)
	i.lines = slices.Clone(i.saved)
}

func (h *BackupHistory) restore(i *modelInstance) {
	h.diverge(i)
	h.run("incus backup restore %s --yes", i.name)
	h.checkAll()
}

func (h *BackupHistory) rename(i *modelInstance) {
	free := slices.DeleteFunc(slices.Clone(historyNames), func(name string) bool {
		return slices.ContainsFunc(h.instances, func(other *modelInstance) bool { return other.name == name })
	})
	name := free[h.random.IntN(len(free))]
	h.run("incus stop --force %s; incus rename %[1]s %s; incus start %[2]s", i.name, name)
	i.name = name
}

// volumeOf returns the script that sets $pool, $volume and $target, which locate the volume of an instance. A restore may have renamed it.
func (h *BackupHistory) volumeOf(i *modelInstance) string {
	script := fmt.Sprintf("pool=$(incus config device get %s data pool); volume=$(incus config device get %[1]s data source)", i.name)
	if len(h.Members) == 0 {
		return script + "; target="
	}
	return script + "; target=--target=" + h.locationOf(i)
}

func (h *BackupHistory) locationOf(i *modelInstance) string {
	return h.Shell("incus list -f csv -c nL | sed -n 's/^" + i.name + ",//p'")
}

func (h *BackupHistory) otherThan(current string, all []string) string {
	others := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == current })
	return others[h.random.IntN(len(others))]
}

// move renames the volume before a move to another member, which may have one of its name.
func (h *BackupHistory) move(i *modelInstance) {
	if len(h.Members) == 0 {
		pool := h.otherThan(h.Shell("incus list -f csv -c nb | sed -n 's/^"+i.name+",//p'"), h.Pools)
		h.run("incus stop --force %s; incus move -q %[1]s -s %s; incus start %[1]s", i.name, pool)
		return
	}
	h.run(`%s; incus stop --force %s; incus storage volume rename $pool $volume %s $target
		incus move -q %[2]s --target %[4]s; incus start %[2]s`, h.volumeOf(i), i.name, h.nextLine(), h.otherThan(h.locationOf(i), h.Members))
}

// recreate replaces an instance and its volume by new ones of the same name. The backups of the former ones stay.
func (h *BackupHistory) recreate(i *modelInstance) {
	h.run("%s; incus delete --force %s; incus storage volume delete $pool $volume $target", h.volumeOf(i), i.name)
	h.create(i, h.random.IntN(len(h.Pools)*max(len(h.Members), 1)))
}

// loseMember loses the member of an instance, after a move if that is the first member.
func (h *BackupHistory) loseMember(victim *modelInstance) {
	if h.locationOf(victim) == h.Members[0] {
		h.move(victim)
	}
	member := h.locationOf(victim)
	for _, i := range h.instances {
		if h.locationOf(i) == member {
			h.diverge(i)
		}
	}
	h.T.Log("lose", member)
	h.Lose(member)
	h.run("incus backup restore --missing")
	h.checkAll()
	h.Replace(member)
}

// checkAll compares all instances with the model, so it also notices a restore that has changed or resurrected another instance.
func (h *BackupHistory) checkAll() {
	h.T.Helper()
	if listed := strings.Fields(h.Shell("incus list -f csv -c n")); len(listed) != len(h.instances) {
		h.T.Fatalf("the instances are %q, want %d", listed, len(h.instances))
	}
	for _, i := range h.instances {
		Eventually(h.T, i.name+" runs", func() error {
			if state := h.Shell("incus list -f csv -c ns | sed -n 's/^" + i.name + ",//p'"); state != "RUNNING" {
				return fmt.Errorf("its state is %q", state)
			}
			return nil
		})
		got := strings.Split(h.Shell(fmt.Sprintf("incus exec %s -- sh -ec '%s'", i.name, forFiles(0, 1, "cat $f"))), "\n")
		if !slices.Equal(got, i.lines) {
			h.T.Fatalf("the files of %s have\n%q, want\n%q", i.name, got, i.lines)
		}
	}
}
