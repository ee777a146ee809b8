package web

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// The buttons of the pager, while they are enabled.
const (
	previousPage = ".pager button:first-of-type[aria-disabled=false]"
	nextPage     = ".pager button:last-of-type[aria-disabled=false]"
)

// A page of a list has 25 rows.
//
//test:long
func TestListsOfSeveralPagesAreSortedSelectedAndChanged(t *testing.T) {
	s := newCluster(t, 1, 1)[0]
	var ascending []string
	for n := range 30 {
		name := fmt.Sprint("c", n+1)
		s.Incus("create", "--empty", name)
		ascending = append(ascending, name)
	}
	descending := slices.Clone(ascending)
	slices.Reverse(descending)
	b := administrator(s)

	b.follow("containers")
	b.showsPage("1–25 of 30", ascending[:25])
	b.sees(".pager [aria-disabled=true]", "^Previous$")
	b.clickAway(nextPage)
	b.check(b.Do("POST", "/refresh", object{}, nil))
	b.showsPage("26–30 of 30", ascending[25:])
	b.sees(".pager [aria-disabled=true]", "^Next$")
	b.clickAway("th[aria-sort=ascending] button")
	b.showsPage("1–25 of 30", descending[:25])

	b.visit("audit?page=2")
	b.sees(".pager span", `^26–\d+ of \d+$`)
	b.enter("[type=search]", "create instances/") // a filter returns to the first page
	b.showsPage("1–25 of 30", descending[:25])
	b.clickAway(nextPage)
	b.showsPage("26–30 of 30", descending[25:])
	b.clickAway("th[aria-sort=descending] button")
	b.showsPage("1–25 of 30", ascending[:25])

	selectAcrossPages(s, b)
	deleteAcrossPages(s, b)
	b.visit("audit?filter=delete+instances/&page=2")
	b.sees(".pager span", "^26–30 of 30$") // 29 deletions, and the change of security.protection.delete
}

// showsPage waits for the pager's summary, and for one row about each of the containers, in their order.
func (b *browser) showsPage(summary string, names []string) {
	b.t.Helper()
	b.sees(".pager span", "^"+summary+"$")
	const shown = `[...document.querySelectorAll("tbody tr")].map((row) => row.innerText.match(/\bc\d+\b/))`
	servers.Await(b.t, "^"+strings.Join(names, ",")+"$", func() string { return b.eval(shown) })
}

// clickAway clicks until no element matches the selector. A click misses without an error if the layout changes at that moment.
func (b *browser) clickAway(selector string) {
	b.t.Helper()
	servers.Await(b.t, "^false$", func() string {
		b.click(selector)
		return b.eval(fmt.Sprintf("Boolean(document.querySelector(%q))", selector))
	})
}

// tick checks the checkbox with that label.
func (b *browser) tick(label string) {
	b.t.Helper()
	b.clickAway(fmt.Sprintf("[aria-label=%q]:not(:checked)", label))
}

func selectAcrossPages(s *servers.Server, b *browser) {
	b.visit("containers?sort=-Name")
	b.tick("Select c30")
	b.clickAway(nextPage)
	b.tick("Select c2")
	b.sees(".controls [role=status]", "^2 selected$")
	b.clickAway(previousPage)
	b.sees("tbody .select:has(:checked) + td", "^c30$")
	b.act("Snapshot 2 containers", "(?s)snapshot create c(2|30) .*snapshot create c(2|30) ", "name=both")
	want(s, "c2,1\nc3,0\nc30,1", "list ^c(2|3|30)$ -c nS -f csv")
}

// deleteAcrossPages ends on a page that no longer exists.
func deleteAcrossPages(s *servers.Server, b *browser) {
	s.Incus("config", "set", "c20", "security.protection.delete=true")
	b.visit("containers?page=2")
	b.tick("Select all 30 containers")
	b.sees(".controls [role=status]", "^30 selected$")
	b.begin("Delete 30 containers")
	b.sees("dialog", "1 container skipped")
	b.endsPartly("Delete 30 containers", "29 done, 1 skipped.*Skipped c20: ")
	want(s, "c20", "list -c n -f csv")
	b.sees("main:not(:has(.pager)) tbody .select + td", "^c20$")
	b.sees(".controls [role=status]", "^1 selected$")
}
