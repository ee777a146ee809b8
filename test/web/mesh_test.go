package web

import (
	"fmt"
	"testing"

	"incusd/api"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// The test edits the responses, because real links that are down, or far apart, need routers.
//
//test:long
func TestMembersPageShowsTheMesh(t *testing.T) {
	all := servers.New(t, binaries.Dir, 1)
	servers.Form(all)
	i := newInspector(all[0])
	i.follow("members")
	i.sees("main", "There are no tokens")
	servers.Await(t, "^true$", func() string {
		return i.eval(`performance.getEntriesByType("resource").some((r) => r.name.endsWith("/1.0/cluster/mesh"))`)
	})
	if i.eval(`document.querySelector("main").innerText.includes("mesh")`) != "false" {
		t.Error("a cluster without a mesh shows one")
	}

	i.eval(fmt.Sprintf(`(() => {
		const original = fetch, members = [
			{name: "home1", rotation: "office is offline", links: [
				{to: "home2", up: true, endpoint: "192.168.1.2:8443", round_trip_ms: 0.31},
				{to: "cloud", up: true, endpoint: "[2001:db8:1234:5678:9abc:def0:1234:5678]:51820", round_trip_ms: 81.26},
				{to: "office", up: false}]},
			{name: "home2", problem: %q, links: [{to: "home1", up: true, endpoint: "192.168.1.1:8443"}, {to: "cloud", up: true}]},
			{name: "cloud", links: [{to: "home1", up: true, endpoint: "198.51.100.4:1024"}, {to: "home2", up: false}]},
			{name: "office", silent: true, links: null}];
		window.fetch = async (url, request) => {
			if (url.endsWith("/cluster/mesh")) return Response.json({type: "sync", metadata: {enabled: true, members}});
			if (request.body?.includes("mesh_endpoint")) {
				window.posted = request.body;
				request = {...request, body: '{"server_name": "m2"}'};
			}
			const response = await original(url, request);
			if (!url.includes("/operations?")) return response;
			const body = await response.json();
			for (const op of body.metadata?.running ?? []) op.metadata = {...op.metadata, mesh: {prefix: "fd00:1:2::/48", peers: []}};
			return new Response(JSON.stringify(body), response);
		};
	})()`, markup))
	const card = `[aria-label="Encrypted mesh"]`
	i.sees(card+" tbody", `(?s)^home1 and office\s+Down.*home2 and cloud\s+Down.*cloud and office\s+Unknown.*`+
		`home1 and cloud\s+Up\s+home1 at 198.51.100.4:1024\s+cloud at \[2001.*81.3 ms.*home1 and home2\s+Up.*0.3 ms`)
	i.sees(card, `(?s)rotation of home1 is pending: office is offline.*home2: <img src=x.*office does not answer`)
	i.eval(fmt.Sprintf("document.querySelector(%q).scrollIntoView()", card))
	i.inspect("mesh")

	i.act("Add a member", "incus cluster add m2 --address=203.0.113.7", "name=m2", "address=203.0.113.7")
	if got := i.eval("JSON.parse(window.posted).mesh_endpoint"); got != "203.0.113.7" {
		t.Errorf("the page has sent the endpoint %q", got)
	}
	if token, err := api.ParseJoinToken(i.sees("[aria-label=Token]", `\S+`)); err != nil || token.Mesh == nil {
		t.Errorf("the token lacks the mesh: %+v, %v", token, err)
	}
}
