package cli

import (
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/conf"
)

func remoteNotFoundError(c *conf.Config, name string) error {
	return api.Errorf(api.NotFound, "Remote %s doesn't exist", name).
		WithHint("those that there are: %s", strings.Join(c.Names(), ", "))
}

// LookupRemote returns the remote of that name. It fails if there is none.
func LookupRemote(c *conf.Config, name string) (conf.Remote, error) {
	r, ok := c.Remote(name)
	if !ok {
		return r, remoteNotFoundError(c, name)
	}
	return r, nil
}

// CopyGlobalFiles copies the files of a remote from the administrator's folder, before the remote becomes the user's own.
func CopyGlobalFiles(c *conf.Config, name string, r conf.Remote) error {
	if !r.Global {
		return nil
	}
	return c.CopyFiles(name, name)
}

// LoadConfig reads the user's settings for the command line.
func (a *App) LoadConfig() (err error) {
	a.Dirs = conf.FindDirs(a.Getenv, a.Home)
	if a.forceLocal {
		a.conf = conf.Defaults()
		return nil
	}
	a.conf, err = conf.Read(a.Dirs)
	return err
}

// Config returns the user's settings. The shell may ask for completions before they are read. If they cannot be
// read, it returns the defaults; the commands report the error.
func (a *App) Config() *conf.Config {
	if a.conf == nil && a.LoadConfig() != nil {
		a.conf = conf.Defaults()
	}
	return a.conf
}

// UpdateConfig changes the user's settings for all later commands.
func (a *App) UpdateConfig(change func(*conf.Config) error) error {
	changed, err := conf.Update(a.Dirs, change)
	if err == nil && !a.forceLocal {
		a.conf = changed
	}
	return err
}

// DefaultRemote returns the remote for commands that name none.
func (a *App) DefaultRemote() string {
	if remote := a.Getenv("INCUS_REMOTE"); remote != "" && !a.forceLocal {
		return remote
	}
	return a.Config().Default()
}
