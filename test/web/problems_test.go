package web

import (
	"encoding/json"
	"fmt"
	"testing"

	"incusd/api"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

func TestFindingJoinsItsWarningByCodeOrIsListedBesideIt(t *testing.T) {
	all := servers.New(t, binaries.Dir, 1)
	servers.Form(all)
	b := administrator(all[0])
	warning := api.Warning{
		UUID: "w1", Type: "Any title", Location: "m1", LastMessage: "The disk is broken", EntityURL: "/1.0/storage-pools/fast",
		Code: "entity_errored", EntityID: "p1",
	}
	finding := func(entity, cause, next string) api.Finding {
		return api.Finding{
			Severity: api.SeverityError, Code: "pool_failed", Members: []string{"m1"}, Cause: cause, NextStep: next,
			WarningCode: "entity_errored", EntityID: entity,
		}
	}
	findings := []api.Finding{finding("p1", "The pool fast has failed", "replace it"), finding("p2", "Another pool has failed", "repair it")}
	show := func() {
		answers, err := json.Marshal(object{"/1.0/warnings": []api.Warning{warning}, "/internal/cluster/doctor": object{"findings": findings}})
		b.check(err)
		b.visit("images") // it loads neither of them
		b.eval(fmt.Sprintf(`(() => {
			const original = fetch, answers = %s;
			window.fetch = (url, request) => {
				const metadata = answers[url.split("?")[0]];
				return metadata ? Promise.resolve(Response.json({type: "sync", metadata})) : original(url, request);
			};
		})()`, answers))
		b.follow("")
	}
	const lines = ".problems:not(:has(.loading)) .problem p"

	show()
	b.sees(lines, `^\s*Another pool has failed,repair it,\s*Any title \(m1\),The disk is broken\. Replace it$`)

	// Release 0.5.0 sends none of the fields that relate them.
	warning.Code, warning.EntityID = "", ""
	for i := range findings {
		findings[i].WarningCode, findings[i].EntityID = "", ""
	}
	show()
	b.sees(lines, `^\s*The pool fast has failed,replace it,\s*Another pool has failed,repair it,\s*Any title \(m1\),The disk is broken$`)
}
