package conf

import (
	"encoding/json"
	"slices"
)

// Learned has the addresses of a remote that follows the members of its cluster. They are kept in a file of their own, so that
// config.yml keeps what the user has entered.
type Learned struct {
	// Configured is Remote.Addrs at the time. The file is ignored once that has changed.
	Configured []string `json:"configured"`
	// Addrs are used in place of Configured.
	Addrs []string `json:"addrs"`
	// Members are those of Addrs that were seen to belong to a member. Each is dropped when its member is gone.
	Members []string `json:"members"`
}

func (l Learned) equal(other Learned) bool {
	return slices.Equal(l.Configured, other.Configured) && slices.Equal(l.Addrs, other.Addrs) && slices.Equal(l.Members, other.Members)
}

// CurrentAddrs returns the URLs that the client uses: the learned ones, or else the configured ones.
func (r Remote) CurrentAddrs() []string {
	if len(r.Learned.Addrs) > 0 && slices.Equal(r.Learned.Configured, r.Addrs) {
		return r.Learned.Addrs
	}
	return r.Addrs
}

func learnedPath(d Dirs, name string) string { return perRemote(d.User, "members", name, ".json") }

// readLearned returns what a remote has learned about its configured addresses. A damaged file counts as missing, and the
// next command replaces it.
func readLearned(d Dirs, name string, configured []string) Learned {
	var l Learned
	data, err := readOptional(learnedPath(d, name))
	if err != nil || json.Unmarshal(data, &l) != nil || !slices.Equal(l.Configured, configured) {
		return Learned{}
	}
	return l
}

// ForgetLearned makes a remote use its configured addresses again. Call it only within Update.
func (c *Config) ForgetLearned(name string) error { return removeFile(learnedPath(c.dirs, name)) }

// SaveLearned replaces the learned addresses of the remote r, unless they are the same. It also changes nothing if another
// process has changed the remote since r was read, because next may then be the older list.
func SaveLearned(d Dirs, name string, r Remote, next Learned) error {
	if next.equal(r.Learned) {
		return nil
	}
	return withLock(d, func() error {
		c, err := Read(d)
		if err != nil {
			return err
		}
		if now, known := c.Remote(name); !known || !slices.Equal(now.Addrs, r.Addrs) || !now.Learned.equal(r.Learned) {
			return nil
		}
		data, err := json.Marshal(next)
		if err != nil {
			return err
		}
		return writeFileAll(learnedPath(d, name), data, configMode)
	})
}
