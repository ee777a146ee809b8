package web

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/testenv/registry"
	"incusd/test/internal/servers"
)

// The form and the commands that it shows must have the same result.
//
//test:long
func TestFormCreatesPublishesAndBacksUpLikeItsCommands(t *testing.T) {
	servers.Need(t, "nft", "dnsmasq")
	s := newCluster(t, 1, 1)[0]
	addRepository(s)
	s.Incus("network", "create", "net0", "bridge.mode=overlay", "ipv4.address=10.7.0.1/24", "ipv6.address=none")
	s.Incus("network", "create", "br0", "ipv4.address=10.8.0.1/24", "ipv6.address=none")
	s.Incus("profile", "create", "small")
	const key = "ssh-ed25519 AAAA jane's laptop"
	b := administrator(s)
	b.follow("create")
	b.fill("name=manual", "environment=GREETING=it's $me", "memory/amount=256", "network:net0", "directory=/srv/my data")
	b.fill("publish", "port=80", "listenPort=8080", "address=192.0.2.50", "backup")
	b.fill("description=My shop", "profile:small", "autostart:true", "disk/amount=2", "size/amount=1", "sshKey="+key)
	commands := b.sees(".command pre", "(?s)incus launch tiny manual .*backup create.*")
	servers.Must(t, "", append(s.Env(), "PATH="+s.Bin+":"+os.Getenv("PATH")), "sh", "-exc", "exec 2>&1\n"+commands)
	// The form may have seen manual-data before its attachment, and then has dropped the size for that kept volume.
	b.fill("name=page", "size/amount=1")
	b.fails("Create page", "the forward leads it to manual")
	want(s, "manual", "list -c n -f csv")
	want(s, "manual-data", "storage volume list local type=custom -c n -f csv")
	b.fill("listenPort=8081")
	b.confirm("Create page")
	b.sees(".facts", `Addresses\s+10\.7\.0\.`)
	b.sees(".facts", `Published at\s+192\.0\.2\.50, port 8081/tcp\n`)
	describe := func(name string) string {
		text := s.Incus("config", "show", name) + s.Incus("storage", "volume", "get", "local", name+"-data", "size")
		return strings.ReplaceAll(regexp.MustCompile(`(?m)^  volatile\..*\n`).ReplaceAllString(text, ""), name, "NAME")
	}
	if page, manual := describe("page"), describe("manual"); page != manual || !strings.Contains(page, "it's $me") {
		t.Errorf("the form has created\n%s\nand its commands\n%s", page, manual)
	}
	want(s, "My shop,256MiB,true,2GiB", "list page -f csv -c d,limits.memory,boot.autostart,devices:root.size")
	want(s, key, "file pull page/root/.ssh/authorized_keys -")
	b.follow("forwards")
	b.follow("forwards/net0/192.0.2.50")
	b.sees("[aria-label=Ports] tbody", `8080/tcp\s+10\.7\.0\.\d+\s+80\s+manual\s[^$]*8081/tcp\s+10\.7\.0\.\d+\s+80\s+page\s`)

	b.visit("create")
	b.fill("name=other", "network:net0", "publish", "port=22, 443", "address=192.0.2.51")
	b.confirm("Create other")
	want(s, "192.0.2.50,2\n192.0.2.51,1", "network forward list net0 -c lp -f csv")
	b.visit("create")
	b.fill("name=other", "network:br0", "publish", "port=2222")
	b.fails("Create other", `already exists`)
	b.fill("name=proxied")
	b.confirm("Create proxied")
	want(s, "tcp:0.0.0.0:2222", "config device get proxied port-2222 listen")
	b.visit("create")
	b.fill("name=second", "network:br0", "directory=/data", "publish", "port=2222")
	b.fails("Create second", "address already in use")
	want(s, "", "list second -c n -f csv")
	b.fill("environment=NOEQ")
	b.sees("form .notice", `"NOEQ" of the environment is not NAME=VALUE`)
	b.fill("environment=EMPTY=")
	b.sees("form .notice", "EMPTY has no value")

	write := func(text string) { s.Incus("exec", "page", "--", "sh", "-c", "echo "+text+" > '/srv/my data/file'") }
	write("saved")
	b.visit("containers/default/page/backups")
	b.act("Back up page", "backup create page")
	b.sees("td code", `^\w+,\w+$`)
	id := b.sees("tbody tr:first-child code", `^\w+$`)
	write("lost")
	b.act("Copy the backup "+id, "--as page-restored")
	b.act("Restore the backup "+id, "volumes local/page-data")
	want(s, "saved", "exec page cat", "/srv/my data/file")
	want(s, "STOPPED", "list page-restored -c s -f csv")
	write("kept")
	s.Incus("storage", "volume", "detach", "local", "page-data", "page")
	b.visit("containers/default/page/backups")
	b.act("Restore the backup "+id, `(?s)configuration of page\..*keep their present data unless they were deleted: local/page-data`)
	want(s, "kept", "exec page cat", "/srv/my data/file")
	b.act("Schedule backups of page", "backups.schedule=@weekly", "backups.schedule/repeat:@weekly")
	b.sees(".facts", `Schedule\s+Weekly`)
}

func runProtectedApplication(s *servers.Server, b *browser, image []string) {
	b.follow("create")
	b.fill(image...)
	b.fill("name=shop", "directory=/data", "publish", "port=80", "listenPort=8088", "protect", "backup")
	b.confirm("Create shop")
	want(s, "RUNNING,shop-data,tcp:0.0.0.0:8088,1m,,", // the default schedule needs no keys
		"list shop -f csv -c s,devices:shop-data.source,devices:port-8088.listen,replication.interval,backups.schedule,backups.keep")
	b.sees(".facts", `(?s)Published at\s+m1, port 8088/tcp.*Replica\s+replicated, on m2\s+Backup\s+\d+ \w+ ago`)
	b.follow("containers/default/shop/backups")
	b.sees("tbody", "local/shop-data")
	b.act("Delete shop", "These volumes stay: local/shop-data")
	b.sees("main", "There are no containers")
}

//test:long
func TestApplicationIsPulledUpdatedAndItsPullCancelled(t *testing.T) {
	r := registry.Start(t)
	trustServer(t, r.Certificate)
	push := func(version string) {
		command := []string{"/bin/sh", "-c", "echo version " + version + "; trap exit TERM; sleep 1000 & wait"}
		r.Push(t, "team/app:latest", registry.Busybox(t, registry.Config{Cmd: command, Volumes: map[string]struct{}{"/data": {}}}))
	}
	push("one")
	s := newCluster(t, 2, 2)[0]
	addRepository(s)
	b := administrator(s)
	form := []string{"origin:registry", "registry=" + strings.TrimPrefix(r.URL, "https://"), "image=team/app", "target:m1"}
	runProtectedApplication(s, b, form)
	b.follow("create")
	b.fill("origin:local")
	b.sees("[name=image]:invalid", "Choose an image")
	b.fill("image:" + regexp.MustCompile(`(?m)^\w{12},$`).FindString(s.Incus("image", "list", "-c", "fl", "-f", "csv"))[:12])
	b.sees("form:not(:has([name=sshKey]))", "Data and access")
	b.fill(append(form, "name=app", "environment=EMPTY=")...)
	b.confirm("Create app")
	want(s, "EMPTY", "config get app oci.empty_variables")
	b.sees(".notice", "keeps data in /data, which is on the root disk")
	b.follow("containers/default/app/logs")
	b.sees(".log", "version one")

	s.Incus("config", "set", "app", "healthcheck.command=/bin/sh -c 'test ! -e /sick'", "healthcheck.interval=1s", "healthcheck.retries=1")
	b.act("Update app", "incus update app")
	b.sees("#tasks", "app is up to date")
	push("two")
	b.act("Update app", "incus update app")
	b.sees(".log", "version two")
	push("three")
	b.act("Update app", "update app registry:team/app", "origin:registry") // the registry and the image are filled in
	b.sees(".log", "version three")
	s.Incus("exec", "app", "--", "sh", "-c", "> /sick")
	b.follow("")
	b.sees(".problems", `app\s+Unhealthy: `)

	r.SetTamper(func(w http.ResponseWriter, request *http.Request, blob []byte) bool {
		if len(blob) < 10_000 {
			return false
		}
		w.Write(blob[:len(blob)/2])
		<-request.Context().Done()
		return true
	})
	large := registry.Uncompressed(registry.Tar(t, registry.File{Name: "large", Body: strings.Repeat("x", 8<<20)}))
	r.Push(t, "team/large:latest", registry.Busybox(t, registry.Config{Cmd: []string{"/bin/sh"}}).With(large))
	for _, button := range []string{`#tasks [aria-label^="Cancel"]`, `main [aria-label^="Cancel"][aria-disabled=false]`} {
		b.visit("create")
		b.fill(append(form, "image=team/large", "name=slow")...)
		b.submit()
		b.follow("operations")
		b.sees("main tbody", `Running\s+.*\d+%`)
		b.click(button)
		if strings.HasPrefix(button, "main") {
			b.submit()
		}
		b.sees("#tasks li", `Create slow\s+(Cancelled|Failed)`)
		want(s, "app", "list -c n -f csv")
	}
}
