package runtime

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// A WriteGuard makes an SFTP session refuse changes at and beneath a path. In a stopped container it also refuses to read the files
// there, which are outdated. The innermost guard decides. Guards prevent mistakes, and are no security boundary.
type WriteGuard struct {
	Path string
	// Stopped and Running are the error messages for these states of the container. An empty one permits changes.
	Stopped, Running string
}

// guardArguments returns the path and the message of each guard, as arguments of the SFTP server.
func guardArguments(guards []WriteGuard, running bool) (args []string) {
	for _, guard := range guards {
		if running {
			args = append(args, guard.Path, guard.Running)
		} else {
			args = append(args, guard.Path, guard.Stopped)
		}
	}
	return args
}

// pathGuards are the guards of an SFTP server.
type pathGuards struct {
	// messages has the error message of each guard, by its path.
	messages map[string]string
	// stopped says that only the root disk is mounted.
	stopped bool
}

func newPathGuards(args []string, stopped bool) pathGuards {
	g := pathGuards{messages: map[string]string{}, stopped: stopped}
	for ; len(args) >= 2; args = args[2:] {
		g.messages[args[0]] = args[1]
	}
	return g
}

// check returns the error message for a request that the guards refuse; nothing for any other.
func (g pathGuards) check(kind byte, fields sftpFields) string {
	if len(g.messages) == 0 {
		return ""
	}
	fields.number() // the ID
	if kind == sftpExtended {
		switch fields.text() {
		case "posix-rename@openssh.com", "hardlink@openssh.com":
			kind = sftpRename
		}
	}
	switch kind {
	case sftpOpen:
		if name := fields.text(); fields.number()&sftpOpenWrite != 0 || g.stopped {
			return g.locate(name, true).within
		}
	case sftpOpendir:
		if g.stopped {
			return g.locate(fields.text(), true).within
		}
	case sftpStat, sftpLstat, sftpReadlink:
		if !g.stopped {
			return ""
		}
		if at := g.locate(fields.text(), kind == sftpStat); at.above == "" { // a mount point and its parents exist either way
			return at.within
		}
	case sftpSetstat:
		return g.locate(fields.text(), true).within
	case sftpRemove, sftpMkdir, sftpRmdir:
		return g.locate(fields.text(), false).within
	case sftpRename:
		from, to := g.locate(fields.text(), false), g.locate(fields.text(), false)
		return cmp.Or(from.within, to.within, from.above, to.above)
	case sftpSymlink:
		fields.text() // the target
		return g.locate(fields.text(), false).within
	}
	return ""
}

// A location has the messages of the guards that concern a path.
type location struct {
	// within is that of the innermost guard at or above the path.
	within string
	// above is that of any guard at or beneath the path, in a stopped container.
	above string
}

// locate finds the guards of a path. follow is as in resolve.
func (g pathGuards) locate(name string, follow bool) (at location) {
	points := map[string]string{}
	for path, message := range g.messages { // each time, because the session may have changed a link
		points[resolve(path, true, func(string) bool { return false })] = message
	}
	within := func(name string) string {
		for ; name != "/"; name = filepath.Dir(name) {
			if message, ok := points[name]; ok {
				return message
			}
		}
		return ""
	}
	name = resolve(name, follow, func(link string) bool { return g.stopped && within(link) != "" })
	for point, message := range points {
		if g.stopped && strings.HasPrefix(point+"/", strings.TrimSuffix(name, "/")+"/") {
			at.above = max(at.above, message)
		}
	}
	at.within = within(name)
	return at
}

// resolve returns the absolute path that the kernel would use for name, which need not exist. follow says whether that includes a
// link in the last element. If the way leads through a link that isHidden, the result is that link.
func resolve(name string, follow bool, isHidden func(link string) bool) string {
	const maxLinks = 40 // the kernel refuses more, and longer paths
	resolved := "/"
	for links := 0; name != "" && len(resolved) < unix.PathMax; {
		element, rest, hasRest := strings.Cut(name, "/")
		next := filepath.Join(resolved, element)
		target, err := os.Readlink(next)
		switch {
		case err != nil || !follow && !hasRest:
			resolved, name = next, rest
			continue
		case links == maxLinks || isHidden(next):
			return next
		case filepath.IsAbs(target):
			resolved = "/"
		}
		name = target + "/" + rest
		links++
	}
	return resolved
}
