// Package restic runs the program restic, which keeps encrypted and deduplicated backups in a repository.
//
// restic dies with the daemon, and gets its secrets by a descriptor and its otherwise empty environment. Every call fails once
// restic has made no progress for a bounded time. Errors are api errors without secrets, or the error of the caller's context,
// reader or writer.
//
// Calls that only read take no lock, so they work on a read-only repository and during maintenance. The others remove stale
// locks, and wait for live ones.
//
// restic saves a snapshot even if it could not read some files, and an append-only repository cannot delete it. Each snapshot
// therefore has a tag with the number of files that it must contain, and one that has fewer is listed only on request.
//
// The cache has no fixed size. It holds a repository's metadata, and is deleted before its disk is down to the database's reserve.
//
// Only Backup.Trees and the restoration of owners and privileged attributes need root.
package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/shared/bounded"
)

// MinVersion is the first release of restic with distinct exit codes for a missing repository, a lock and a wrong password.
const MinVersion = "0.17.1"

// Config configures a Client.
type Config struct {
	// Dir is a directory for the cache and temporary files, which only this Client uses. It is created when it is first needed.
	Dir string
	Log *slog.Logger
	// Program is the name or path of restic. The default is "restic".
	Program string
	// Timeout is how long restic may make no progress, or retry one request. The default is 5 minutes. Open, Init, Snapshots
	// and List get a tenth of it, but may compute for all of it.
	Timeout time.Duration
	// LockWait is how long a call waits for the locks of other processes. The default is 10 minutes. One that needs
	// the exclusive lock waits a fortieth of it, because its caller keeps new backups waiting meanwhile.
	LockWait time.Duration
}

// A Client runs restic. It is safe for concurrent use.
type Client struct {
	config    Config
	workspace workspace
	// sshOptions keep tests away from root's SSH configuration.
	sshOptions []string

	mu sync.Mutex
	// version is that of the program file that stamp identifies.
	stamp, version string
}

// New returns a Client. It does not access the host.
func New(c Config) *Client {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Program = cmp.Or(c.Program, "restic")
	c.Timeout = cmp.Or(c.Timeout, 5*time.Minute)
	c.LockWait = cmp.Or(c.LockWait, 10*time.Minute)
	return &Client{config: c, workspace: workspace{dir: c.Dir, log: c.Log}}
}

// Version returns the version of restic. It fails with api.DriverUnavailable if restic is missing or older than MinVersion; a
// version that is too old is returned too. It runs restic only if the program has changed, and needs no Config.Dir.
func (c *Client) Version(ctx context.Context) (string, error) {
	_, version, err := c.program(ctx)
	return version, err
}

func (c *Client) program(ctx context.Context) (path, version string, err error) {
	unavailable := func(format string, args ...any) error {
		return api.Errorf(api.DriverUnavailable, format, args...).
			WithHint("install restic %s or later on that member; Debian 13 has it, Debian 12's package is too old", MinVersion)
	}
	path, _ = exec.LookPath(c.config.Program)
	info, err := os.Stat(path)
	if err != nil {
		return "", "", unavailable("restic isn't installed")
	}
	stamp := fmt.Sprint(path, info.Size(), info.ModTime().UnixNano())
	c.mu.Lock()
	version, known := c.version, c.stamp == stamp
	c.mu.Unlock()
	if !known {
		limited, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		cmd := exec.CommandContext(limited, path, "version")
		cmd.Env, cmd.WaitDelay = []string{searchPath}, time.Second
		out, _, err := bounded.Run(cmd)
		if err != nil {
			return "", "", cmp.Or(ctx.Err(), unavailable("Cannot run %s: %v", path, err))
		}
		version = parseVersion(out)
		c.mu.Lock()
		c.stamp, c.version = stamp, version
		c.mu.Unlock()
	}
	switch {
	case version == "":
		return "", "", unavailable("%s doesn't report a version of restic", path)
	case slices.Compare(versionNumbers(version), versionNumbers(MinVersion)) < 0:
		return "", version, unavailable("restic %s is too old", version)
	}
	return path, version, nil
}

// Open returns the ID of an existing repository, or fails with ErrNoRepository or ErrWrongPassword. It retries no request.
func (c *Client) Open(ctx context.Context, r Repository) (string, error) {
	return c.identify(ctx, r, "cat", "config", "--no-lock")
}

// Init creates a repository, and returns its ID. It fails with api.Conflict if there is one.
func (c *Client) Init(ctx context.Context, r Repository) (string, error) {
	return c.identify(ctx, r, "init", "--json", "--repository-version=2")
}

func (c *Client) identify(ctx context.Context, r Repository, args ...string) (string, error) {
	var config struct{ ID string }
	if err := c.query(ctx, r, command{kind: probe, args: args}, &config); err != nil {
		return "", err
	}
	if !isID(config.ID) {
		return "", unexpectedOutput("no repository ID")
	}
	return config.ID, nil
}

// query runs a command that prints one JSON value.
func (c *Client) query(ctx context.Context, r Repository, cmd command, result any) error {
	out := &bounded.Buffer{Limit: maxDocument}
	cmd.stdout = out
	err := c.run(ctx, r, cmd)
	if errors.Is(err, bounded.ErrTooLong) {
		return api.Errorf(api.TooLarge, "restic's answer exceeds %d MiB", maxDocument>>20).WithHint("delete some backups")
	} else if err != nil {
		return err
	}
	if err := bounded.Unmarshal(out.Bytes(), result, bounded.Listing); err != nil {
		return unexpectedOutput(err)
	}
	return nil
}

// runLocked runs a command that locks the repository. It waits itself, since restic's --retry-lock never removes a stale lock.
func (c *Client) runLocked(ctx context.Context, r Repository, cmd command) error {
	deadline := time.Now().Add(c.config.LockWait)
	if cmd.args[0] != "backup" {
		deadline = time.Now().Add(c.config.LockWait / 40)
	}
	err := c.run(ctx, r, cmd)
	for delay := time.Duration(0); errors.Is(err, ErrLocked); delay = min(2*delay+time.Second, time.Minute) {
		if delay > 0 && time.Now().After(deadline) {
			break
		}
		if !wait.Sleep(ctx, min(delay, time.Until(deadline))) {
			return fmt.Errorf("%w: %w", err, ctx.Err())
		}
		if err := c.run(ctx, r, command{kind: lookup, args: []string{"unlock"}}); err != nil {
			return err
		}
		err = c.run(ctx, r, cmd)
	}
	return err
}
