package web

import (
	"strings"
	"testing"

	"incusd/internal/testenv/registry"
)

//test:long
func TestPrivateImageIsPulledWithTheCredentialsOfTheProject(t *testing.T) {
	r := registry.Start(t)
	trustServer(t, r.Certificate)
	push := func(version string) {
		command := []string{"/bin/sh", "-c", "echo version " + version + "; trap exit TERM; sleep 1000 & wait"}
		r.Push(t, "private/app:latest", registry.Busybox(t, registry.Config{Cmd: command}))
	}
	push("one")
	s := newCluster(t, 1, 1)[0]
	setPassword := func(password string) {
		const key = "images.registry.work."
		s.Incus("project", "set", "default", key+"server="+r.URL, key+"username="+registry.Username, key+"password="+password)
	}
	b := administrator(s)

	b.follow("create")
	b.fill("name=app", "origin:registry", "image=private/app", "registry="+registry.WithCredentials(r.URL, registry.Password))
	b.sees("label:has([name=registry]:invalid)", "images.registry keys provide those")
	b.fill("registry=" + r.URL)
	b.fails("Create app", `no credentials were sent.*images\.registry`)
	setPassword("mistyped")
	b.fails("Create app", "with the credentials that were sent")
	want(s, "", "list -c n -f csv")
	setPassword(registry.Password)
	b.confirm("Create app")
	b.follow("containers/default/app/logs")
	b.sees(".log", "version one")

	push("two")
	setPassword("expired")
	b.begin("Update app")
	b.fails("Update app", "with the credentials that were sent")
	want(s, "RUNNING", "list app -c s -f csv")
	setPassword(registry.Password)
	b.act("Update app", "incus update app")
	b.sees(".log", "version two")
	push("three")
	b.act("Update app", "update app registry:private/app", "origin:registry")
	b.sees(".log", "version three")

	for _, view := range []string{"projects/default", "audit"} {
		b.visit(view)
		text := b.sees("main", `(?s).*images\.registry\.work\.password.*`)
		for _, password := range []string{registry.Password, "mistyped", "expired"} {
			if strings.Contains(text, password) {
				t.Errorf("the view %s shows the password %q:\n%s", view, password, text)
			}
		}
	}
}
