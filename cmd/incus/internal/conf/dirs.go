package conf

import (
	"os"
	"path/filepath"
)

// Dirs are the folders with the configuration.
type Dirs struct {
	// User is the folder of the user; "" if there is no place for one.
	User string
	// Global is the administrator's folder for all users of this machine. It is never written.
	Global string
}

// globalDir is the administrator's folder, unless INCUS_GLOBAL_CONF names another one.
const globalDir = "/etc/incus"

// FindDirs returns the folders that Incus uses. home is the user's home directory in /etc/passwd, because services
// are started without HOME.
func FindDirs(getenv func(string) string, home string) Dirs {
	d := Dirs{User: getenv("INCUS_CONF"), Global: getenv("INCUS_GLOBAL_CONF")}
	if d.User == "" {
		d.User = userDir(getenv, home)
	}
	if d.Global == "" {
		d.Global = globalDir
	}
	return d
}

// userDir returns the folder below XDG_CONFIG_HOME if that is set. But if only the folder in the usual place exists,
// it returns that one.
func userDir(getenv func(string) string, home string) string {
	if set := getenv("HOME"); set != "" {
		home = set
	}
	usual := ""
	if home != "" {
		usual = filepath.Join(home, ".config", "incus")
	}
	base := getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(base) { // the XDG specification says that relative paths are ignored
		return usual
	}
	chosen := filepath.Join(base, "incus")
	if !isDir(chosen) && usual != "" && isDir(usual) {
		return usual
	}
	return chosen
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

const configFile = "config.yml"
