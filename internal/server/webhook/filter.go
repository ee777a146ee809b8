package webhook

import (
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config"
)

// levels ranks the values of logging.NAME.logging.level, and the levels of log events.
var levels = map[string]int{"trace": 0, "debug": 1, "info": 2, "warn": 3, "warning": 3, "error": 4, "fatal": 5, "panic": 6}

func selectsLog(hook *config.Webhook, level string) bool {
	return slices.Contains(hook.Types, api.EventLogging) && levels[level] >= levels[hook.Level]
}

// selectsLifecycle lets an event that is in no project pass the filter for projects, as Incus does.
func selectsLifecycle(hook *config.Webhook, action, project string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(action, prefix) }
	return slices.Contains(hook.Types, api.EventLifecycle) &&
		(len(hook.Actions) == 0 || slices.ContainsFunc(hook.Actions, hasPrefix)) &&
		(len(hook.Projects) == 0 || project == "" || slices.Contains(hook.Projects, project))
}
