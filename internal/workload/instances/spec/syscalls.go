package spec

import (
	"cmp"

	"incusd/api"
	"incusd/internal/host/runtime"
)

// syscalls parses the seccomp policy. The keys also have legacy names.
func syscalls(config map[string]string) (runtime.Syscalls, error) {
	get := func(name, old string) string {
		return cmp.Or(config["security.syscalls."+name], config["security.syscalls."+old])
	}
	s := runtime.Syscalls{Allow: get("allow", "whitelist"), Deny: get("deny", "blacklist"), Profile: config["raw.seccomp"]}
	usual, isSet := api.ParseBool(get("deny_default", "blacklist_default"))
	s.Unusual = isSet && !usual
	switch {
	case s.Profile != "" && (s.Allow != "" || s.Deny != ""):
		return s, api.Errorf(api.BadRequest, "raw.seccomp replaces the whole profile, so security.syscalls.* would have no effect").WithHint("unset one of them")
	case s.Allow != "" && s.Deny != "":
		return s, api.Errorf(api.BadRequest, "security.syscalls.allow forbids all other system calls, so security.syscalls.deny would have no effect").
			WithHint("unset one of them")
	}
	return s, nil
}
