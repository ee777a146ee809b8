package findings

import (
	"strings"
	"testing"

	"incusd/api"
)

func TestMissingDefaultRepositoryIsNoErrorAndNamesItsCommand(t *testing.T) {
	for severity, unscheduled := range map[string][]api.RecordWithoutData{api.SeverityNotice: nil, api.SeverityWarning: {{Name: "web"}}} {
		d := &diagnosis{Evidence: Evidence{NoDefault: "offsite", Unscheduled: unscheduled}}
		d.backups()
		if len(d.findings) != 1 || d.findings[0].Severity != severity || !strings.HasSuffix(d.findings[0].NextStep, "incus backup repo default offsite") {
			t.Errorf("the findings are %+v", d.findings)
		}
	}
}
