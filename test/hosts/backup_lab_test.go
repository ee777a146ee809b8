package hosts

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/test/internal/servers"
)

const (
	restServer    = "restic-rest-server"
	storageSecret = "secret-of-the-tests"
)

// A backupServer is a storage server on the lab's outside machine.
type backupServer struct {
	url string
	// envFile has the credentials.
	envFile string
}

// addCommand returns the arguments of incus that add the repository "offsite".
func (s backupServer) addCommand(kit string) []string {
	return []string{"backup", "repo", "add", "offsite", s.url, "--env-file", s.envFile, "--kit", kit}
}

func (h *host) serveREST() backupServer {
	h.t.Helper()
	servers.Need(h.t, "restic", restServer)
	hash := sha1.Sum([]byte(storageSecret))
	h.must(os.WriteFile(h.state+"/htpasswd", []byte("user:{SHA}"+base64.StdEncoding.EncodeToString(hash[:])), 0o600))
	return h.serveBackups("rest:http://192.0.2.1:8000/cluster", "RESTIC_REST_USERNAME=user\nRESTIC_REST_PASSWORD="+storageSecret,
		"exec "+restServer+" --listen 192.0.2.1:8000 --path . --htpasswd-file ../htpasswd")
}

func (h *host) serveS3() backupServer {
	h.t.Helper()
	servers.Need(h.t, "restic", "weed")
	// SeaweedFS creates sockets with fixed names in /tmp.
	return h.serveBackups("s3:http://192.0.2.1:8000/bucket/cluster", "AWS_ACCESS_KEY_ID=user\nAWS_SECRET_ACCESS_KEY="+storageSecret,
		`exec unshare --mount sh -ec 'mount --bind . /tmp; cd /tmp; exec weed server -dir=. -ip=192.0.2.1 -s3 -s3.port=8000 \
			-s3.port.iceberg=0 -master.telemetry=false -master.volumeSizeLimitMB=16 -volume.max=32 -volume.minFreeSpace=0'`)
}

// serveBackups runs a script in a new directory until the test ends, with the credentials in its environment. The script must
// listen on port 8000.
func (h *host) serveBackups(url, credentials, script string) backupServer {
	h.t.Helper()
	s := backupServer{url: url, envFile: filepath.Join(h.state, "keys.env")}
	h.must(os.WriteFile(s.envFile, []byte(credentials+"\n"), 0o600))
	server := h.command(h.t.Context(), "sh", "-ec", script)
	server.Dir, server.Env = filepath.Join(h.state, "backups"), append(server.Env, strings.Fields(credentials)...)
	h.must(os.Mkdir(server.Dir, 0o700))
	h.must(h.launch(server))
	h.t.Cleanup(func() { _ = server.Wait() }) // killed with the test's context
	h.await("ss -Hltn sport = 8000", "LISTEN")
	return s
}

// inPool returns the only path in the pool "local" that matches a pattern.
func (h *host) inPool(pattern string) string {
	h.t.Helper()
	matches, err := filepath.Glob(filepath.Join(h.state, "storage-pools/local", pattern))
	if err != nil || len(matches) != 1 {
		h.t.Fatalf("%s on %s matches %q: %v", pattern, h.name, matches, err)
	}
	return matches[0]
}

// plantFiles creates the directory "planted" in a btrfs volume, with the kinds of files and metadata that a backup must keep.
func (h *host) plantFiles(volume string) {
	h.t.Helper()
	h.sh("cd "+volume+`; mkdir -m 2750 planted; cd planted; btrfs -q subvolume create nested
		head -c 300000 /dev/urandom >program; echo inner >nested/file; truncate -s 16M sparse; mkfifo fifo
		ln program link; ln nested/file nested/link; ln -s /absent symlink; echo odd >"$(printf 'not\377 UTF-8')"
		chown -h 1000:2000 . program symlink nested; chmod 4751 program; chmod 1777 nested
		touch -h -d '2001-02-03 04:05:06.123456789' program symlink nested`, "^$")
	netRaw := append([]byte{1, 0, 0, 2, 0, 0x20}, make([]byte, 14)...) // cap_net_raw=ep
	h.must(unix.Setxattr(volume+"/planted/program", "security.capability", netRaw, 0))
	for _, name := range []string{"", "/planted/program", "/planted/nested"} {
		h.must(unix.Setxattr(volume+name, "user.origin", []byte("planted\x00"+name), 0))
	}
}

// A fileTree describes each file of a directory by its relative path.
type fileTree map[string]string

func (l *lab) describeTree(top string) fileTree {
	l.t.Helper()
	tree, firstLink := fileTree{}, map[[2]uint64]string{}
	l.must(filepath.Walk(top, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		name, stat := "."+strings.TrimPrefix(path, top), info.Sys().(*syscall.Stat_t)
		inode := [2]uint64{stat.Dev, stat.Ino}
		if firstLink[inode] == "" {
			firstLink[inode] = name
		}
		var content []byte
		if info.Mode().IsRegular() {
			content, err = os.ReadFile(path)
		}
		target, _ := os.Readlink(path) // most files are no links
		tree[name] = fmt.Sprintf("%s %d:%d %s content %.6x, target %q, first link %q, attributes %q", info.Mode(), stat.Uid, stat.Gid,
			info.ModTime().Format(time.RFC3339Nano), sha256.Sum256(content), target, firstLink[inode], l.attributesOf(path))
		return err
	}))
	return tree
}

func (l *lab) attributesOf(path string) map[string]string {
	l.t.Helper()
	attributes, buffer := map[string]string{}, make([]byte, 4096)
	n, err := unix.Llistxattr(path, buffer)
	l.must(err)
	for name := range strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Lgetxattr(path, name, buffer)
		l.must(err)
		attributes[name] = string(buffer[:n])
	}
	return attributes
}

// expectTree reports each file in a directory that differs from its description, is missing, or is new.
func (l *lab) expectTree(top string, want fileTree) {
	l.t.Helper()
	got, all := l.describeTree(top), maps.Clone(want)
	maps.Copy(all, got)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if got[name] != want[name] {
			l.t.Errorf("%q in %s\n  is  %s\n  was %s", name, top, got[name], want[name])
		}
	}
}
