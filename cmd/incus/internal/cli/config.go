package cli

import (
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/conf"
)

func remoteNotFoundError(c *conf.Config, name string) error {
	return api.Errorf(api.NotFound, "Remote %s doesn't exist", name).
		WithHint("valid values: %s", strings.Join(c.Names(), ", "))
}

// LookupRemote returns the named remote, or an api.NotFound error.
func LookupRemote(c *conf.Config, name string) (conf.Remote, error) {
	r, ok := c.Remote(name)
	if !ok {
		return r, remoteNotFoundError(c, name)
	}
	return r, nil
}

// CopyGlobalFiles copies the certificates of a global remote into the user's directory. Call it before the user's
// configuration overrides the remote.
func CopyGlobalFiles(c *conf.Config, name string, r conf.Remote) error {
	if !r.Global {
		return nil
	}
	return c.CopyFiles(name, name)
}

// LoadConfig loads the client configuration, or the defaults with --force-local.
func (a *App) LoadConfig() (err error) {
	a.Dirs = conf.FindDirs(a.Getenv, a.Home)
	if a.forceLocal {
		a.conf = conf.Defaults()
		return nil
	}
	a.conf, err = conf.Read(a.Dirs)
	return err
}

// Config returns the client configuration, loading it if necessary, because alias expansion and completion run before
// LoadConfig. If loading fails it returns the defaults; the command reports the error later.
func (a *App) Config() *conf.Config {
	if a.conf == nil && a.LoadConfig() != nil {
		a.conf = conf.Defaults()
	}
	return a.conf
}

// UpdateConfig applies change to the client configuration and saves it.
func (a *App) UpdateConfig(change func(*conf.Config) error) error {
	changed, err := conf.Update(a.Dirs, change)
	if err == nil && !a.forceLocal {
		a.conf = changed
	}
	return err
}

// DefaultRemote returns the remote for arguments without a remote prefix.
func (a *App) DefaultRemote() string {
	if remote := a.Getenv("INCUS_REMOTE"); remote != "" && !a.forceLocal {
		return remote
	}
	return a.Config().Default()
}
