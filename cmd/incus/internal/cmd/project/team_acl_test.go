package project

import (
	"errors"
	"testing"

	"incusd/api"
)

func TestRefusalOfTheInternetSubjectNamesTheUpgrade(t *testing.T) {
	refusal := api.Errorf(api.ConfigInvalid, `Invalid egress rule 1: Invalid Destination: Invalid subject "@internet"`)
	if err := explainTeamACL(refusal); !errors.Is(err, api.UpgradeUnfinished) {
		t.Errorf("the error is %v", err)
	}
	if err := explainTeamACL(api.Errorf(api.Conflict, "The ACL exists")); !errors.Is(err, api.Conflict) {
		t.Errorf("another error has become %v", err)
	}
}
