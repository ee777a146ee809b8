package rootdiff

import (
	"path"
	"regexp"
	"time"
)

// No property of a file proves that it is data, so these rules go by its origin, name and time. A wrong refusal costs a command,
// and a wrong success an outage, so doubtful files count as data. docs/reference/applications.md lists the rules for users.

// A file is the work of the entry script if it was written in this period around the recorded time of a start.
const beforeStart, afterStart = 15 * time.Second, time.Minute

// Patterns of absolute paths.
var (
	temporaryPath = regexp.MustCompile(`^/(dev|tmp|var/tmp)/`)
	// systemScratchPath has no data of an application, whatever the names of its files.
	systemScratchPath = regexp.MustCompile(`^/(run|var/(cache|lock|log|run)|lib/apk|usr/lib/sysimage|usr/share/(doc|man))/` +
		`|^/var/lib/(apache2|apk|apt|dnf|dpkg|logrotate|nginx|php|rpm|sudo|systemd|ucf)/` +
		`|^/\.dockerenv$|^/etc/(hostname|hosts|mtab|resolv\.conf)$`)
	cachePath = regexp.MustCompile(`(?i)/(\.?caches?|te?mp|\w+_temp|__pycache__|\.npm)/` +
		`|(\.(cache|lock|pid|pyc|tmp)|/\.\w+_history|/\.(lesshst|viminfo|wget-hsts))$`)
	logPath = regexp.MustCompile(`(?i)/logs?/|\.log(\.\d+)?$`)
	// databasePath includes the numbered segments of a write-ahead log, as in LevelDB and Kafka.
	databasePath = regexp.MustCompile(`(?i)(\.(aof|bolt|db|duckdb|ibd|ldb|mdb|rdb|sqlite3?|wal|wt)|/acme\.json|/PG_VERSION|/00\d+\.log)$`)
	// libraryPath is where package managers install files.
	libraryPath = regexp.MustCompile(`/(node_modules|(site|dist)-packages|gems|vendor)/`)
	rubyPath    = regexp.MustCompile(`/(\.?bundle|\.?rvm|lib|lib/j?ruby|j?ruby/[\d.]+)/gems$`)
	// statePath captures a directory in which programs conventionally keep their state.
	statePath = regexp.MustCompile(`^(/var/(?:db|lib|mail|opt|spool)/[^/]+|/config|` +
		`(?:/[^/]+)*?/\.?(?:data|database|db|letsencrypt|state|storage|uploads))/`)
	systemPath        = regexp.MustCompile(`^/(bin|etc|lib|lib64|sbin|usr/(local/)?(bin|etc|include|lib|lib64|libexec|sbin|share))/`)
	configurationPath = regexp.MustCompile(`(?i)^/etc/|/conf(\.d)?/|(conf|env|generated|settings)[^/]*$` +
		`|\.(cfg|cnf|css|html|ini|js|php|properties|sh|toml|xml|ya?ml)$`)
	sourcePath = regexp.MustCompile(`\.(beam|class|dll|[jw]ar|[cm]?js|php|py|rb|so|ts)$`)
	// settingsScriptPath is configuration in a programming language, of which an image has only the default.
	settingsScriptPath = regexp.MustCompile(`(?i)(conf|config|configuration|settings)(\.\w+)+$|/(conf|conf\.d|config)/[^/]+$`)
)

// A file is a regular file or a link that differs from the images.
type file struct {
	name     string
	size     int64
	modified time.Time
	// pushed says that a client has written the file, and inImage that an image has another version of it.
	pushed, inImage bool
	// isLink says that it is a symbolic link, or an additional name of a file.
	isLink bool
}

// isScratch reports whether the file is a temporary file, a cache or a log that an update need not mention.
func (f file) isScratch() bool {
	switch {
	case temporaryPath.MatchString(f.name):
		return true
	case f.pushed:
		return false
	case systemScratchPath.MatchString(f.name):
		return true
	case f.isDatabase():
		return false
	}
	return cachePath.MatchString(f.name) || logPath.MatchString(f.name) && stateDir(f.name) == ""
}

func (f file) isDatabase() bool      { return databasePath.MatchString(f.name) }
func (f file) isConfiguration() bool { return configurationPath.MatchString(f.name) }

// dataReason returns why a file looks like data, as the predicate of a sentence; nothing if the next version can do without it.
func (f file) dataReason(c Container) string {
	const isState = "looks like the application's state"
	age := f.modified.Sub(c.Started)
	atLastStart := age >= -beforeStart && age <= afterStart
	switch dir := stateDir(f.name); {
	case f.pushed:
		return "was pushed"
	case f.isLink, cachePath.MatchString(f.name):
		return ""
	case f.isDatabase():
		return "looks like a database"
	case logPath.MatchString(f.name):
		return ""
	case dir == "/config" && c.HasDataDisk && atLastStart: // beside the data, such as Caddy's copy of its configuration
		return ""
	case dir == "/config", dir != "" && !(atLastStart && f.isConfiguration()):
		return isState
	case f.size == 0: // a marker, or the mount point of a file
		return ""
	case age > afterStart && !c.Started.IsZero(): // a copy may never have started
		return "was written after the start"
	case f.inImage, f.isConfiguration(), systemPath.MatchString(f.name): // some entry scripts write these only at the first start
		return ""
	case atLastStart && c.HasDataDisk:
		return ""
	}
	return isState
}

// stateDir returns the conventional directory for state that a file is in; nothing if there is none.
func stateDir(name string) string {
	if match := statePath.FindStringSubmatch(name); match != nil {
		return match[1]
	}
	return ""
}

// isProgram reports whether a file of an image is code, which must follow the image and so must not be copied into a volume.
func isProgram(name string, mode int64) bool {
	isExecutable := mode&0o111 != 0 && (path.Ext(name) == "" || path.Ext(name) == ".sh") // some images make every file executable
	return !IsWithin(name, "/etc") && (isExecutable || sourcePath.MatchString(name))
}
