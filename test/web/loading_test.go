package web

import "testing"

func TestViewThatCannotBeLoadedSaysSoAndTheOthersWork(t *testing.T) {
	b := administrator(newCluster(t, 1, 1)[0])
	block := func(urls ...string) {
		b.check(b.Do("POST", "/goog/cdp/execute", object{"cmd": "Network.setBlockedURLs", "params": object{"urls": urls}}, nil))
	}
	b.check(b.Do("POST", "/goog/cdp/execute", object{"cmd": "Network.enable", "params": object{}}, nil))
	block("*/views/audit.js")
	b.visit("containers")
	b.sees("main", "There are no containers")
	b.follow("audit")
	b.sees("main", "could not be loaded from the server. Reload the page")
	b.follow("projects")
	b.sees("h1", "Projects")

	block("*/nothing")
	b.visit("audit")
	b.sees("h1", "Audit log")
}
