package instance

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/client"
)

const (
	// maxAccountFile is how many bytes of /etc/passwd and /etc/group are read.
	maxAccountFile = 4 << 20
	lookupTimeout  = time.Minute
)

// setExecUser applies --user and --group. The API takes only IDs, so names are looked up in the instance's files.
func setExecUser(ctx context.Context, c *client.Client, instance string, flags execFlags, post *api.InstanceExecPost) error {
	userName, groupName, _ := strings.Cut(flags.user, ":")
	user, err := lookUpAccount(ctx, c, instance, "/etc/passwd", cmp.Or(userName, "0"))
	if err != nil {
		return err
	}
	group, err := lookUpAccount(ctx, c, instance, "/etc/group", cmp.Or(flags.group, groupName, user.group, "0"))
	if err != nil {
		return err
	}
	post.User, post.Group = user.id, group.id
	if _, isSet := post.Environment["HOME"]; !isSet && user.home != "" {
		post.Environment["HOME"] = user.home
	}
	return nil
}

// An account is a user or a group. Only a user that was found by name has a group and a home.
type account struct {
	id          uint32
	group, home string
}

func lookUpAccount(ctx context.Context, c *client.Client, instance, path, name string) (account, error) {
	if id, err := strconv.ParseUint(name, 0, 32); err == nil {
		return account{id: uint32(id)}, nil
	}
	text, err := readAccountFile(ctx, c, instance, path)
	if err != nil {
		return account{}, fmt.Errorf("look up %q in %s of %s: %w", name, path, instance, err)
	}
	found, ok := findAccount(string(text), name)
	if !ok {
		return found, api.Errorf(api.BadRequest, "%q is not in %s of %s", name, path, instance).WithHint("use a name from that file, or an ID")
	}
	return found, nil
}

func readAccountFile(ctx context.Context, c *client.Client, instance, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	conn, err := c.Files(ctx, instance)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		return nil, err
	}
	defer files.Close()
	file, err := files.Open(path)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(file, maxAccountFile))
}

// findAccount searches the text of /etc/passwd or /etc/group.
func findAccount(text, name string) (account, bool) {
	for line := range strings.SplitSeq(text, "\n") {
		fields := strings.Split(line, ":")
		if len(fields) < 3 || fields[0] != name {
			continue
		}
		id, err := strconv.ParseUint(fields[2], 10, 32)
		found := account{id: uint32(id)}
		if len(fields) > 5 {
			found.group, found.home = fields[3], fields[5]
		}
		return found, err == nil
	}
	return account{}, false
}
