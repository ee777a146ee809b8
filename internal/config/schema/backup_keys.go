package schema

import (
	"cmp"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/config/keys"
	"incusd/internal/config/schedule"
)

// BackupKeep accepts a retention policy.
var BackupKeep = keys.Checked("rules, such as `daily=7 weekly=4`", func(value string) error {
	_, err := schedule.ParseKeep(value)
	return err
}).In(keys.FormatRetention)

// BackupKeys are the keys of backups that instances and custom volumes share.
var BackupKeys = keys.Table{
	keys.New(api.BackupsExclude, keys.Bool, "false",
		"Whether to leave it out of schedules and of `incus backup create --all`, and a volume out of its instances' backups"),
	keys.New(api.BackupsKeep, BackupKeep, "(that of the default repository)", "Which [backups](../how-to/backups.md#retention) to keep").Labeled("Keep"),
	keys.New(api.BackupsRepository, keys.Checked("name", api.ValidateName), "(the default repository)",
		"The [repository](../how-to/backups.md) for backups"),
	keys.New(api.BackupsSchedule, config.Schedule, "(the default schedule)", "When to create [backups](../how-to/backups.md#schedules)").
		Labeled("Schedule"),
}

// Keys of a backup repository.
const (
	RepositoryAppendOnly  = "append_only"
	RepositoryCheckParts  = "check.parts"
	RepositoryClusterKeep = "cluster.keep"
	RepositoryDefaultKeep = "default.keep"
	RepositoryUploadLimit = "limits.upload"
	RepositoryMaintenance = "maintenance.schedule"
	RepositoryPingURL     = "ping.url"
	RepositoryTenantKeep  = "restricted.keep"
)

// RepositoryKeys are the keys of a backup repository.
var RepositoryKeys = keys.Table{
	keys.New(RepositoryAppendOnly, keys.Bool, "false", "Whether the cluster never deletes anything from the repository"),
	keys.New(RepositoryCheckParts, keys.Between(0, 256), "4",
		"How many scheduled checks it takes to read all data once; with 0, they read only the repository's structure"),
	keys.New(RepositoryClusterKeep, BackupKeep, "hourly=24 daily=30 monthly=12", "Which backups of the cluster state to keep"),
	keys.New(RepositoryDefaultKeep, BackupKeep, "daily=7 weekly=4 monthly=6",
		"Which backups of the default schedule to keep, for instances and volumes without `backups.keep`"),
	keys.New(api.RepositoryDefaultSchedule, config.Schedule, api.DefaultBackupSchedule,
		"In the default repository, when to back up the instances and volumes without `backups.schedule`; it cannot be `@never`"),
	keys.New(RepositoryUploadLimit, keys.Checked("size, such as `10MB`", func(value string) error {
		_, err := api.ParseSize(value)
		return err
	}), "(none)", "Bytes per second that each backup may upload"),
	keys.New(RepositoryMaintenance, config.Schedule, "@weekly", "When to check the repository, and to delete expired backups"),
	keys.New(RepositoryPingURL, keys.Matching("HTTP or HTTPS URL", `^https?://[^\s/?#]+\S*$`, "invalid URL %.40q"), "",
		"URL that is requested after each backup of the cluster state, while no backup fails or is overdue"),
	keys.New(RepositoryTenantKeep, BackupKeep, "daily=7 weekly=4 monthly=6",
		"Which backups of restricted projects to keep in addition to those of their `backups.keep`"),
	keys.New("user.*", keys.String, "", "Free-form"),
}

// CheckRepository validates the configuration of a backup repository.
func CheckRepository(config map[string]string) error {
	for _, key := range changed(nil, config) {
		k, ok := RepositoryKeys.Find(key)
		if !ok {
			return api.Errorf(api.ConfigInvalid, "Invalid backup repository configuration key %.80q", key).
				WithHint("docs/reference/configuration.md lists the keys; custom keys must start with user.")
		}
		if _, err := k.Check(config[key], keys.ForInstance); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value of %q: %v", key, err).
				WithHint("docs/reference/configuration.md lists the keys and their values")
		}
	}
	if parsed, _ := schedule.ParseSchedule(cmp.Or(config[api.RepositoryDefaultSchedule], api.DefaultBackupSchedule), ""); !parsed.Runs() {
		return api.Errorf(api.ConfigInvalid, "The schedule in %q never runs", api.RepositoryDefaultSchedule).
			WithHint("to leave an instance or volume out, set %s=true on it or on its profile", api.BackupsExclude)
	}
	return nil
}
