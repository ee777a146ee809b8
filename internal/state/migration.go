package state

// A migration changes the rows of a store whose format rises to that of a feature.
type migration struct {
	feature Feature
	run     func(*transaction)
}

// migrations are in the order in which they run. A step may assume only those before it, and each has a test beside its function.
// They belong to the command that raises the format, so a released one never changes. Besides an upgrade, that command can be the
// removal of the last older member, or a restore.
var migrations = []migration{
	{featureSnapshots, (*transaction).enableStoredSchedules},
	{FeatureFreeTexts, (*transaction).evictWordedRejections},
	{FeatureClosedProjects, (*transaction).keepProjectsOpen},
	{FeatureTenantHostNames, (*transaction).keepHostNames},
	{FeatureTestedKeys, (*transaction).keepKeysTested},
	{FeatureDefaultInterval, (*transaction).applyDefaultInterval},
}

// migrate runs the migrations of the formats that the command has reached.
func (tx *transaction) migrate() {
	for _, m := range migrations {
		if !tx.has(m.feature) && m.feature.in(commandVersion(tx.Txn)) {
			m.run(tx)
		}
	}
}
