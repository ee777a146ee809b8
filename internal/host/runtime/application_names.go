package runtime

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
)

// nameFiles are the files in /etc that an application container gets from the host.
var nameFiles = []string{"hostname", "hosts", "resolv.conf"}

// IsNameFile reports whether a clean path is that of a file which each start of an application container generates.
func IsNameFile(name string) bool {
	return filepath.Dir(name) == "/etc" && slices.Contains(nameFiles, filepath.Base(name))
}

// nameFileMounts creates the name files of a container that is about to start. They are read-only, because they are on the
// daemon's disk, outside the container's quota; see nameCopies for the alternative.
func (r *Runtime) nameFileMounts(s Spec) ([]Mount, error) {
	dir := r.path(s.Name, networkDir)
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(s.Root)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	var mounts []Mount
	for _, name := range nameFiles {
		if _, _, err := newFileView(s.Root).resolve("/etc/" + name); err != nil { // a dangling link
			_ = root.Remove("etc/" + name) // staging reports a problem that remains
		}
		m := Mount{Source: filepath.Join(dir, name), Target: "/etc/" + name, ReadOnly: true}
		if s.Application.DockerDefaults {
			m = Mount{Target: m.Target, Memory: &MemoryDisk{Size: nameCopySize, Mode: 0o755, File: true}, Flags: unix.MOUNT_ATTR_NOSUID}
		}
		mounts = append(mounts, m)
	}
	return mounts, appliedNetwork{Hostname: s.Hostname}.save(dir, nil)
}

// writeNameFiles generates the name files from the applied network and the DHCP leases. They are mounted, so it writes them in
// place. A lock on the directory orders the daemon and the DHCP clients.
func writeNameFiles(dir string, copies nameCopies) error {
	lock, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	n, err := readNetwork(dir)
	if err != nil {
		return err
	}
	var links []Addressing
	for _, index := range slices.Sorted(maps.Keys(n.Links)) {
		links = append(links, dhcpClient{dir, index}.lease(), n.Links[index])
	}
	for name, text := range map[string]string{"hostname": n.Hostname + "\n", "hosts": n.hosts(links), "resolv.conf": n.resolvConf(links)} {
		old, _ := os.ReadFile(filepath.Join(dir, name))
		if err := rewrite(filepath.Join(dir, name), text); err != nil {
			return err
		}
		copies.update(name, old, []byte(text))
	}
	return nil
}

// rewrite writes a file in place, unless it has that text. Any user can read the file afterwards.
func rewrite(file, text string) error {
	if now, err := os.ReadFile(file); err == nil && string(now) == text {
		return nil
	}
	return errors.Join(os.WriteFile(file, []byte(text), 0o644), os.Chmod(file, 0o644))
}

// hosts gives the host name the container's own addresses, since some applications listen on that name.
func (n appliedNetwork) hosts(links []Addressing) string {
	var own strings.Builder
	for _, link := range links {
		for _, address := range link.Addresses {
			fmt.Fprintf(&own, "%s\t%s\n", address.Addr(), n.Hostname)
		}
	}
	if own.Len() == 0 {
		fmt.Fprintf(&own, "127.0.1.1\t%s\n", n.Hostname)
	}
	for _, host := range n.Hosts {
		fmt.Fprintf(&own, "%s\t%s\n", host.Address, host.Name)
	}
	return "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" + own.String()
}

func (n Network) resolvConf(links []Addressing) string {
	servers, search := n.Nameservers, n.Search
	for _, link := range links {
		if len(n.Nameservers) == 0 {
			servers = collect.Union(servers, link.Nameservers...)
		}
		if len(n.Search) == 0 && n.Domain == "" { // a search line would override the domain
			search = collect.Union(search, link.Search...)
		}
	}
	var text strings.Builder
	for _, server := range servers {
		fmt.Fprintln(&text, "nameserver", server)
	}
	if n.Domain != "" {
		fmt.Fprintln(&text, "domain", n.Domain)
	}
	if len(search) > 0 {
		fmt.Fprintln(&text, "search", strings.Join(search, " "))
	}
	return text.String() + "options edns0\n"
}
