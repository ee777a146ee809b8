package runtime

import (
	"cmp"
	"path/filepath"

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

// pathGuards has the messages of an SFTP server's guards, by resolved path.
type pathGuards map[string]string

func newPathGuards(args []string) pathGuards {
	guards := pathGuards{}
	for ; len(args) >= 2; args = args[2:] {
		guards[resolveLinks(args[0])] = args[1]
	}
	return guards
}

// check returns the error message for a request that the guards refuse; nothing for any other.
func (g pathGuards) check(kind byte, fields sftpFields, stopped bool) string {
	if len(g) == 0 {
		return ""
	}
	fields.number() // the ID
	if kind == sftpExtended && fields.text() == "posix-rename@openssh.com" {
		kind = sftpRename
	}
	switch kind {
	case sftpOpen:
		if name := fields.text(); fields.number()&sftpOpenWrite != 0 || stopped {
			return g.messageAt(resolveLinks(name))
		}
	case sftpOpendir:
		if stopped {
			return g.messageAt(resolveLinks(fields.text()))
		}
	case sftpSetstat:
		return g.messageAt(resolveLinks(fields.text()))
	case sftpRemove, sftpMkdir, sftpRmdir:
		return g.messageAt(resolveParent(fields.text()))
	case sftpRename:
		from, to := fields.text(), fields.text()
		return cmp.Or(g.messageAt(resolveParent(from)), g.messageAt(resolveParent(to)))
	case sftpSymlink:
		fields.text() // the target
		return g.messageAt(resolveParent(fields.text()))
	}
	return ""
}

func (g pathGuards) messageAt(name string) string {
	for ; name != "/" && len(name) < unix.PathMax; name = filepath.Dir(name) {
		if message, ok := g[name]; ok {
			return message
		}
	}
	return ""
}

// resolveLinks returns an absolute path without symbolic links, as far as it exists.
func resolveLinks(name string) string {
	if resolved, err := filepath.EvalSymlinks("/" + name); err == nil {
		return resolved
	}
	return resolveParent(name)
}

// resolveParent is resolveLinks for an operation that does not follow a link in the last element.
func resolveParent(name string) string {
	name = filepath.Join("/", name)
	if name == "/" || len(name) >= unix.PathMax { // the kernel refuses the latter
		return name
	}
	return filepath.Join(resolveLinks(filepath.Dir(name)), filepath.Base(name))
}
