package images

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == RenderFlag {
		os.Exit(RenderMain())
	}
	m.Run()
}

// instanceWith returns the folder of an instance with templates. rules are the part of metadata.yaml about them.
func instanceWith(t *testing.T, rules string, templates map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{"metadata.yaml": "templates:\n" + rules, "rootfs/etc/hosts": "old"}
	for name, text := range templates {
		files["templates/"+name] = text
	}
	for name, text := range files {
		at := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func contentOf(t *testing.T, dir, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, rootfs, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestTemplatesSayWhatTheInstanceIs(t *testing.T) {
	about := TemplateData{
		Name: "c1", Architecture: "x86_64", Privileged: true, Config: map[string]string{"user.a": "<1>\n", "user.empty": ""},
		Devices: map[string]map[string]string{"eth0": {"type": "nic"}},
	}
	for text, want := range map[string]string{
		"{{ container.name }} {{ instance.name }}\n":                                           "c1 c1\n",
		`{{ config_get("user.a", "x") }}{{ config_get("user.b", properties.default) }}`:        "<1>d&d",
		`{{ config_get("user.empty", "x") }}.`:                                                 ".",
		"{% if instance.type == \"container\" %}yes{% else %}no{% endif %}":                    "yes",
		"a\n{%- if config_get(\"user.b\", \"\") == \"\" -%}\n b {{- \" c\" -}} \n{%- endif %}": "ab c",
		"{{ trigger }} {{ path }} {{ instance.privileged }} {{ instance.ephemeral }}":          "create /etc/x true false",
		"{% for k, d in devices sorted %}{{ k }} {% endfor %}":                                 "eth0 ",
		"{% set n = instance.name %}{{ n|upper }}":                                             "C1",
		"{{ config.nothing }}{{ devices.eth0.type }}":                                          "nic",
	} {
		dir := instanceWith(t, "  /etc/x: {when: [create], template: x.tpl, properties: {default: d&d}}", map[string]string{"x.tpl": text})
		if err := ApplyTemplates(t.Context(), dir, []string{"", "create", "start"}, about); err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if got := contentOf(t, dir, "etc/x"); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

func TestTemplatesAreAppliedWhenTheirTimeComes(t *testing.T) {
	dir := instanceWith(t, `  /etc/hosts: {when: [create, start], template: a}
  /etc/once: {when: [start], template: a, create_only: true, mode: 0600}
  /new/folder/file: {when: [create], template: a, mode: "755"}
  /etc/later: {when: [rename], template: a}`, map[string]string{"a": "{{ trigger }}"})
	for _, want := range []string{"start", "create"} {
		if err := ApplyTemplates(t.Context(), dir, []string{want}, TemplateData{}); err != nil {
			t.Fatal(err)
		}
		if got := contentOf(t, dir, "etc/hosts") + contentOf(t, dir, "etc/once"); got != want+"start" {
			t.Errorf("after %s: %q", want, got)
		}
	}
	for name, mode := range map[string]os.FileMode{"etc/hosts": 0o600, "etc/once": 0o600, "new/folder/file": 0o755} {
		if info, err := os.Stat(filepath.Join(dir, rootfs, name)); err != nil || info.Mode() != mode {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, rootfs, "etc/later")); err == nil {
		t.Error("a file was written too early")
	}
	if err := ApplyTemplates(t.Context(), t.TempDir(), []string{"create"}, TemplateData{}); err != nil {
		t.Errorf("an instance without an image: %v", err)
	}
}

//test:norace
func TestHostileTemplatesAreRefused(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("safe"), 0o600); err != nil {
		t.Fatal(err)
	}
	big := TemplateData{Config: map[string]string{"a": strings.Repeat("x", 64<<10)}}
	for name, text := range map[string]string{
		"another file": `{% include "` + secret + `" %}`, "a file as it is": `{% ssi "` + secret + `" %}`, "a file to extend": `{% extends "` + secret + `" %}`,
		"a macro of a file": `{% import "` + secret + `" x %}`, "a loop": "{% for x in config.a %}{% for y in config.a %}{% endfor %}{% endfor %}", "much text": "{% lorem 1000000000 %}",
		"a wide text": `{{ "a"|center:1000000000 }}`, "recursion": "{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}", "doubling": "{% set a=config.a %}" + strings.Repeat("{% set a=a|add:a %}", 40),
		"buffered output": "{% spaceless %}" + strings.Repeat("{{config.a}}", 5000) + "{% endspaceless %}",
		"much output":     strings.Repeat("{{ config.a }}", 100), "too long": strings.Repeat("x", maxTemplate+1),
		"parentheses": "{{ " + strings.Repeat("(", maxTemplate-10) + " }}", "negations": "{% if " + strings.Repeat("not ", maxTemplate/4-5) + " %}", "half a tag": "{% if",
	} {
		dir := instanceWith(t, "  /etc/x: {when: [create], template: x}", map[string]string{"x": text})
		if err := ApplyTemplates(t.Context(), dir, []string{"create"}, big); err == nil {
			t.Errorf("%s: %.100q", name, contentOf(t, dir, "etc/x"))
		} else if strings.Contains(err.Error(), "safe") {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, rules := range []string{
		"  /etc/x: {when: [create], template: ../metadata.yaml}", "  /etc/x: {when: [create], template: ..}", "  /etc/x: {when: [create], template: link}",
		"  /../../x: {when: [create], template: x}", "  /: {when: [create], template: x}", "  /pipe: {when: [create], template: x}",
		"  /etc: {when: [create], template: x}", "  /etc/x: {when: [create], template: x, mode: '4755'}", "  /etc/x: {when: [create], template: x, uid: -1}",
	} {
		dir := instanceWith(t, rules, map[string]string{"x": "x"})
		if err := os.Symlink(secret, filepath.Join(dir, templates, "link")); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mkfifo(filepath.Join(dir, rootfs, "pipe"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := ApplyTemplates(t.Context(), dir, []string{"create"}, big); err == nil {
			t.Errorf("%s is applied", rules)
		}
	}
}

// The container may have changed its files into links.
func TestFilesOfTemplatesStayInTheRootFileSystem(t *testing.T) {
	outside := t.TempDir()
	dir := instanceWith(t, "  /out/x: {when: [start], template: x}\n  /up/x: {when: [start], template: x}\n  /file: {when: [start], template: x}", map[string]string{"x": "x"})
	for name, target := range map[string]string{"out": outside, "up": "../../../../../../../../" + outside, "file": outside + "/file"} {
		if err := os.Symlink(target, filepath.Join(dir, rootfs, name)); err != nil {
			t.Fatal(err)
		}
	}
	_ = ApplyTemplates(t.Context(), dir, []string{"start"}, TemplateData{}) // whether this works does not matter here
	if entries, err := os.ReadDir(outside); err != nil || len(entries) != 0 {
		t.Errorf("outside there is %v, %v", entries, err)
	}
	// A link within the container is followed.
	dir = instanceWith(t, "  /link/x: {when: [start], template: x}", map[string]string{"x": "x"})
	if err := os.Symlink("/etc", filepath.Join(dir, rootfs, "link")); err != nil {
		t.Fatal(err)
	}
	if err := ApplyTemplates(t.Context(), dir, []string{"start"}, TemplateData{}); err != nil || contentOf(t, dir, "etc/x") != "x" {
		t.Errorf("through a link: %v", err)
	}
}

func TestOversizedTemplateIsNotRead(t *testing.T) {
	dir, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := errors.Join(WriteTemplate(dir, "a", nil), os.Truncate(filepath.Join(dir.Name(), templates, "a"), maxMetadata+1)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadTemplate(dir, "a"); !errors.Is(err, api.TooLarge) {
		t.Errorf("the error is %v", err)
	}
}
