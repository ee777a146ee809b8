package docs

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A link is a Markdown link or image within the project.
type link struct {
	file   string // relative to root
	anchor string // empty for the whole file
}

func TestLinksAndAnchorsResolve(t *testing.T) {
	for _, page := range append(glob(t, "*.md", "docs/*.md", "docs/*/*.md"), filesEndingIn(t, "/DESIGN.md")...) {
		for _, l := range links(page, read(t, page)) {
			checkLink(t, page, l)
		}
	}
}

// scripts/install copies the manual, the README and the changelog without the source tree.
func TestInstalledPagesLinkOnlyToInstalledFiles(t *testing.T) {
	pages := glob(t, "README.md", "CHANGELOG.md", "docs/*.md", "docs/*/*.md")
	installed := append(glob(t, "docs/*/*"), pages...)
	script := read(t, "scripts/install")
	_, rewrite, _ := strings.Cut(script, "sed -i")
	rewrite, _, _ = strings.Cut(rewrite, "\n")
	for _, page := range pages {
		for _, l := range links(page, read(t, page)) {
			becomesText := page == "README.md" && l.anchor == "" && strings.Contains(rewrite, regexp.QuoteMeta(l.file))
			if !slices.Contains(installed, l.file) && !becomesText {
				t.Errorf("%s links to %s, which is not installed", page, l.file)
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	checkIndex(t, "docs/README.md", glob(t, "docs/*.md", "docs/*/*.md"))
}

func TestArchitectureListsEveryDesignDocument(t *testing.T) {
	checkIndex(t, "ARCHITECTURE.md", filesEndingIn(t, "/DESIGN.md"))
}

// Hints, comments, scripts, alerts and the web interface name pages too. A quoted text after a page is the beginning of a heading.
func TestPagesNamedInSourcesExist(t *testing.T) {
	files := append(glob(t, "Makefile", "scripts/*", "packaging/*/*"), filesEndingIn(t, ".go", ".js", ".html", ".txtar")...)
	name := regexp.MustCompile(`(docs/[\w/-]+\.md)(?:#([\w-]+)|, \\"([\w ]+)\\")?`)
	for _, file := range files {
		for _, match := range name.FindAllStringSubmatch(read(t, file), -1) {
			checkLink(t, file, link{match[1], match[2]})
			if heading := match[3]; heading != "" && !strings.Contains(read(t, match[1]), "# "+heading) {
				t.Errorf("%s refers to the missing section %q of %s", file, heading, match[1])
			}
		}
	}
}

// These hints send the reader to a guide for something specific, which must not move to another page.
func TestGuidesHaveWhatHintsPromise(t *testing.T) {
	for page, texts := range map[string][]string{
		"bootstrap.md":     {"`storage_volumes`", "`cluster_groups`"}, // the keys of a preseed
		"form-together.md": {"`initiator_address`", "`session_timeout`"},
		"rejoin.md":        {"cluster_token:"},
		"quorum-loss.md":   {"incusd cluster edit", "split brain"},
		"firewall.md":      {"To persist it", "4789"},
		"monitoring.md":    {"## Notifications", "job_name: incus"},
		"certificates.md":  {"update-certificate"},
		"upgrade.md":       {"## Downgrade", "## Upgrade by hand"},
	} {
		for _, text := range texts {
			if !strings.Contains(read(t, "docs/how-to/"+page), text) {
				t.Errorf("%s lacks %q, for which a hint refers to it", page, text)
			}
		}
	}
}

func TestAnchorsFollowGitHub(t *testing.T) {
	page := "# A member's `address`\n\n```sh\n# a comment\n```\n\n## 1. Keys\n\n## 1. Keys\n"
	if got, want := anchors(page), []string{"a-members-address", "1-keys", "1-keys-1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func checkIndex(t *testing.T, index string, pages []string) {
	t.Helper()
	listed := links(index, read(t, index))
	for _, page := range pages {
		if page != index && !slices.ContainsFunc(listed, func(l link) bool { return l.file == page }) {
			t.Errorf("%s does not link to %s", index, page)
		}
	}
}

func checkLink(t *testing.T, source string, l link) {
	t.Helper()
	if _, err := fs.Stat(os.DirFS(root), l.file); err != nil {
		t.Errorf("%s refers to the missing file %s", source, l.file)
	} else if l.anchor != "" && !slices.Contains(anchors(read(t, l.file)), l.anchor) {
		t.Errorf("%s refers to the missing section %s#%s", source, l.file, l.anchor)
	}
}

// links returns the links in the text of a page. External links are left out, because tests do not use the network.
func links(page, text string) []link {
	var all []link
	for _, match := range regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]*))?[^)]*\)`).FindAllStringSubmatch(text, -1) {
		switch target, anchor := match[1], match[2]; {
		case target == "":
			all = append(all, link{page, anchor})
		case !strings.Contains(target, "://"):
			all = append(all, link{path.Join(path.Dir(page), target), anchor})
		}
	}
	return all
}

// anchors returns the anchors that GitHub generates for the headings in text.
func anchors(text string) []string {
	text = regexp.MustCompile("(?ms)^```.*?^```").ReplaceAllString(text, "")
	punctuation := regexp.MustCompile(`[^\p{L}\p{N} _-]`)
	var all []string
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(text, -1) {
		base := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-")
		anchor := base
		for n := 1; slices.Contains(all, anchor); n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		all = append(all, anchor)
	}
	return all
}

// glob returns the matching files, relative to root.
func glob(t *testing.T, patterns ...string) []string {
	t.Helper()
	var all []string
	for _, pattern := range patterns {
		found, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, found...)
	}
	return all
}

// filesEndingIn returns the files of the whole project whose path has one of the suffixes, relative to root.
func filesEndingIn(t *testing.T, suffixes ...string) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, _ fs.DirEntry, err error) error {
		if slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(file, suffix) }) {
			files = append(files, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
