package hosts

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// sqliteImage adds the host's sqlite3 to the tiny image. Its containers execute the SQL that they receive on port 7000.
//
// The init is a script, because that of BusyBox syncs all file systems of the host when it halts. The containers db1 to db9
// send echo requests to the observer, from a MAC address that has their number and the time of their start.
const sqliteImage = `
for program in date hostname; do ln -s busybox rootfs/bin/$program; done
cp "$(command -v sqlite3)" rootfs/bin/
for library in $(ldd rootfs/bin/sqlite3 | grep -o '/[^ ]*'); do cp --parents -L "$library" rootfs; done
rm rootfs/sbin/init
cat > rootfs/sbin/init <<'END'
#!/bin/sh
trap 'exit 0' PWR
case $(hostname) in db?)
	start=$(($(date +%s) % 4096)) name=$(hostname)
	ip link set eth1 down
	ip link set eth1 address $(printf 02:00:00:00:%s%x:%02x ${name#db} $((start / 256)) $((start % 256))) up
	ip address add 10.77.0.2/24 broadcast + dev eth1
	ping -q -i 0.1 10.77.0.255 >/dev/null &
esac
udhcpc -f -i eth0 -t 1000 -T 1 -s /root/configure >/dev/null 2>&1 &
nc -ll -p 7000 -e /bin/serve &
wait
END
cat > rootfs/bin/serve <<'END'
#!/bin/sh
HOME=/root exec sqlite3 -batch -bail -cmd '.timeout 4000' -cmd "ATTACH 'file:/data/db?mode=rw' AS data" \
	-cmd 'PRAGMA main.synchronous=FULL; PRAGMA data.synchronous=FULL' 'file:/root/db?mode=rw' "$@" 2>&1
END
chmod +x rootfs/sbin/init rootfs/bin/serve
`

const (
	createSQL = "PRAGMA journal_mode=WAL; CREATE TABLE writes (n INTEGER PRIMARY KEY, payload BLOB);"
	// writeSQL commits to the root disk, and then to the custom volume.
	writeSQL = "INSERT INTO main.writes VALUES (%[1]d, randomblob(2000)); INSERT INTO data.writes VALUES (%[1]d, randomblob(2000)); SELECT %[1]d;"
	auditSQL = "SELECT 'audit', (SELECT group_concat(integrity_check) FROM pragma_integrity_check), " +
		"(SELECT group_concat(n) FROM main.writes), (SELECT group_concat(n) FROM data.writes);"

	writeInterval = 100 * time.Millisecond
	answerTimeout = 5 * time.Second
)

// A row is the half of a write that is in one of a container's two databases.
type row struct {
	n        int
	onVolume bool
}

// position orders the rows as they were committed.
func (r row) position() int {
	if r.onVolume {
		return 2*r.n + 1
	}
	return 2 * r.n
}

func (r row) String() string {
	if r.onVolume {
		return fmt.Sprintf("write %d on the custom volume", r.n)
	}
	return fmt.Sprintf("write %d on the root disk", r.n)
}

// A period is the time from a request to its answer.
type period struct{ began, ended time.Time }

// A loss is the result of an audit that has missed acknowledged writes.
type loss struct {
	at      time.Time
	missing map[row]period
	// newest is the last acknowledged row that the audit has found.
	newest row
}

// A database is a protected container, and what its client knows about it.
type database struct {
	name, address string
	number        int
	// interrupters counts the running operations that may stop the container, or change its owner or its devices.
	interrupters atomic.Int32
	// reserved keeps users from beginning such operations.
	reserved atomic.Bool

	mu sync.Mutex
	// expected has the acknowledged rows that no audit has missed.
	expected     map[row]period
	acknowledged int
	// served is when the last acknowledged write was sent, and problem why the client has last disconnected.
	served    time.Time
	problem   error
	losses    []loss
	restores  []*restore
	snapshots []snapshot
	backups   []*backup
	// boots is keyed by the MAC address of each start of the container.
	boots map[string]boot
}

func (c *chaos) launchDatabase(number int, pool string) *database {
	db := &database{
		name: fmt.Sprint("db", number), address: fmt.Sprint("192.0.2.", 50+number), number: number,
		expected: map[row]period{}, boots: map[string]boot{},
	}
	owner, volume, volumePool := pick(c.rng, c.servers).name, db.name+"-data", pool
	if c.rng.IntN(4) == 0 {
		volumePool = pick(c.rng, c.pools)
	}
	c.admin("storage", "volume", "create", volumePool, volume, "--target", owner)
	c.admin("create", "sqlite", db.name, "--storage", pool, "--target", owner)
	c.admin("storage", "volume", "attach", volumePool, volume, db.name, "data", "/data")
	c.admin("start", db.name)
	c.admin("exec", db.name, "--", "sh", "-ec", `sqlite3 /root/db "$0"; sqlite3 /data/db "$0"`, createSQL)
	c.admin("network", "forward", "port", "add", "net0", db.address, "tcp", "7000", db.name, "--create")
	c.admin("config", "set", db.name, "replication.interval=10s", "replication.failover=auto")
	c.background.Go(func() { c.runClient(db) })
	return db
}

// runClient writes to a database through its forward until the test ends.
func (c *chaos) runClient(db *database) {
	for next := 1; c.ctx.Err() == nil; time.Sleep(3 * writeInterval) {
		first := next
		err := c.session(db, &next)
		if next > first+1 {
			c.logf("%s: disconnected at write %d: %v", db.name, next-1, err)
		}
		db.mu.Lock()
		db.problem = err
		db.mu.Unlock()
	}
}

// session audits the databases, and then writes until there is an error. Data can only be lost with a restart, which ends the
// connection, so every loss is found before the next write.
func (c *chaos) session(db *database, next *int) error {
	var conn net.Conn
	err := socketSite{c.lab, c.hub}.do(func() (err error) {
		conn, err = net.DialTimeout("tcp", db.address+":7000", time.Second)
		return err
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	answers := bufio.NewReader(conn)
	ask := func(sql string) (string, error) {
		_ = conn.SetDeadline(time.Now().Add(answerTimeout)) // TCP supports deadlines
		if _, err := fmt.Fprintln(conn, sql); err != nil {
			return "", err
		}
		answer, err := answers.ReadString('\n')
		return strings.TrimSpace(answer), err
	}

	answer, err := ask(auditSQL)
	if err != nil {
		return err
	}
	found, err := parseAudit(answer)
	if errors.Is(err, errCorrupt) && c.failedPools.Load() == 0 { // SQLite reports some read errors as corruption
		c.violated("%s: %v", db.name, err)
	}
	if err != nil {
		return err
	}
	if missing := db.compare(found); missing > 0 {
		c.logf("%s: %d acknowledged rows are missing", db.name, missing)
	}

	for ; c.ctx.Err() == nil; time.Sleep(writeInterval) {
		n, sent := *next, time.Now()
		*next++
		answer, err := ask(fmt.Sprintf(writeSQL, n))
		if err != nil {
			return err
		}
		if answer != strconv.Itoa(n) {
			return errors.New(answer)
		}
		db.acknowledge(n, period{sent, time.Now()})
	}
	return c.ctx.Err()
}

var errCorrupt = errors.New("a database is corrupt")

// parseAudit returns the rows in the answer to auditSQL.
func parseAudit(answer string) (map[row]bool, error) {
	lists, intact := strings.CutPrefix(answer, "audit|ok|")
	if !intact {
		if strings.HasPrefix(answer, "audit|") || strings.Contains(answer, "malformed") || strings.Contains(answer, "not a database") {
			return nil, fmt.Errorf("%w: %.300s", errCorrupt, answer)
		}
		return nil, errors.New(answer)
	}
	found := map[row]bool{}
	for i, list := range strings.Split(lists, "|") {
		for field := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
			n, err := strconv.Atoi(field)
			if err != nil {
				return nil, err
			}
			found[row{n, i == 1}] = true
		}
	}
	return found, nil
}

func (db *database) acknowledge(n int, p period) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.expected[row{n, false}], db.expected[row{n, true}] = p, p
	db.acknowledged++
	db.served = p.began
}

// compare records the expected rows that an audit has not found as a loss, and returns their number.
func (db *database) compare(found map[row]bool) int {
	db.mu.Lock()
	defer db.mu.Unlock()
	l := loss{at: time.Now(), missing: map[row]period{}}
	for r, p := range db.expected {
		if !found[r] {
			l.missing[r] = p
			delete(db.expected, r)
		} else if r.position() > l.newest.position() {
			l.newest = r
		}
	}
	if len(l.missing) > 0 {
		db.losses = append(db.losses, l)
	}
	return len(l.missing)
}

// servesSince fails unless a write that was sent after a time has been acknowledged.
func (db *database) servesSince(t time.Time) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.served.Before(t) {
		return fmt.Errorf("%s has acknowledged no write since %s: %v", db.name, clock(db.served), db.problem)
	}
	return nil
}
