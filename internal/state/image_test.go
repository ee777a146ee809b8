package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// printOf returns a whole fingerprint that begins with a hex digit.
func printOf(digit string) string { return strings.Repeat(digit, 64) }

func imageRow(project, digit string) Image {
	return Image{Project: project, Fingerprint: printOf(digit), Architecture: "x86_64", Size: 1 << 20, UploadedAt: start}
}

// with images returns a cluster with two members, and with an image in the projects "default" and "web".
func withImages(t *testing.T) *world {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web", Config: map[string]string{ProjectFeatureImages: "true"}}})
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "mail"}})
	w.must(KindImageCreate, ImageCreate{Image: imageRow("default", "a"), Aliases: []ImageAlias{{Name: "tiny/1"}}, MemberID: "id1"})
	w.happened("image-created /1.0/images/"+printOf("a"), "image-alias-created /1.0/images/aliases/tiny%2F1")
	w.must(KindImageCreate, ImageCreate{Image: imageRow("web", "a"), MemberID: "id2"})
	return w
}

func (w *world) holders(digit string) string {
	var names []string
	for _, m := range w.s.View().ImageHolders(printOf(digit)) {
		names = append(names, m.Name)
	}
	return strings.Join(names, " ")
}

func TestFilesOfAnImageAreNeededAsLongAsAnyProjectHasIt(t *testing.T) {
	w := withImages(t)
	if got := w.holders("a"); got != "node1 node2" {
		t.Errorf("its files are on %q", got)
	}
	w.must(KindImageDelete, ImageDelete{Project: "default", Fingerprint: printOf("a")})
	w.happened("image-deleted /1.0/images/"+printOf("a"), "image-alias-deleted /1.0/images/aliases/tiny%2F1")
	if !w.s.View().ImageExists(printOf("a")) || len(w.s.View().ImageAliases()) != 0 {
		t.Error("the other project has lost its image, or the alias is left")
	}
	w.must(KindImageDelete, ImageDelete{Project: "web", Fingerprint: printOf("a")})
	if w.s.View().ImageExists(printOf("a")) {
		t.Error("the files are still needed")
	}
	w.must(KindImageFiles, ImageFiles{MemberID: "id1", Has: []string{printOf("a")}})
	if w.s.View().ImageExists(printOf("a")) {
		t.Error("a report has brought a deleted image back")
	}
}

func TestMembersReportWhichImagesTheyHave(t *testing.T) {
	w := withImages(t)
	w.must(KindImageFiles, ImageFiles{MemberID: "id1", Lacks: []string{printOf("a"), printOf("b")}})
	if got := w.holders("a"); got != "node2" {
		t.Errorf("its files are on %q", got)
	}
	w.must(KindImageFiles, ImageFiles{MemberID: "id1", Has: []string{printOf("a")}})
	w.must(KindMemberRemove, MemberRemove{ID: "id2", Force: true})
	w.must(KindMemberLeave, MemberLeave{ID: "id2"})
	if got := w.holders("a"); got != "node1" {
		t.Errorf("after a removal its files are on %q", got)
	}
	if got := w.s.View().ImagesOn("id1"); !slices.Equal(got, []string{printOf("a")}) {
		t.Errorf("node1 has %q", got)
	}
	w.refused(api.MemberNotFound, KindImageFiles, ImageFiles{MemberID: "id2", Has: []string{printOf("a")}})
}

func TestInvalidImagesAreRejected(t *testing.T) {
	w := withImages(t)
	create := func(change func(*ImageCreate)) ImageCreate {
		b := ImageCreate{Image: imageRow("default", "b"), MemberID: "id1"}
		change(&b)
		return b
	}
	for _, tt := range []struct {
		reason api.Reason
		text   string
		change func(*ImageCreate)
	}{
		{api.Conflict, "Image with same fingerprint already exists", func(b *ImageCreate) { b.Image.Fingerprint = printOf("a") }},
		{api.Conflict, `Project "mail" has features.images disabled`, func(b *ImageCreate) { b.Image.Project = "mail" }},
		{api.NotFound, "Project not found", func(b *ImageCreate) { b.Image.Project = "none" }},
		{api.BadRequest, `Invalid image fingerprint "../x"`, func(b *ImageCreate) { b.Image.Fingerprint = "../x" }},
		{api.BadRequest, "The size of an image cannot be negative", func(b *ImageCreate) { b.Image.Size = -1 }},
		{api.BadRequest, "Profile 'no' doesn't exist", func(b *ImageCreate) { b.Image.Profiles = []string{"default", "no"} }},
		{api.Conflict, `Alias "tiny/1" already exists`, func(b *ImageCreate) { b.Aliases = []ImageAlias{{Name: "new"}, {Name: "tiny/1"}} }},
		{api.NameInvalid, `Invalid image alias name: Name contains invalid character '?'`, func(b *ImageCreate) { b.Aliases = []ImageAlias{{Name: "a?b"}} }},
		{api.TooLarge, fmt.Sprintf(`The value of "a" has %d bytes, the limit is %d`, MaxConfigValue+1, MaxConfigValue),
			func(b *ImageCreate) {
				b.Image.Properties = map[string]string{"a": strings.Repeat("x", MaxConfigValue+1)}
			}},
	} {
		w.says(tt.reason, tt.text, KindImageCreate, create(tt.change))
	}
	if len(w.s.View().Images()) != 2 || len(w.s.View().ImageAliases()) != 1 {
		t.Error("a refused image has left something")
	}
}

func TestImageKeepsChangesOfOthers(t *testing.T) {
	w := withImages(t)
	i, _ := w.s.View().Image("default", printOf("a"))
	b := ImageUpdate{Project: "default", Fingerprint: i.Fingerprint, Properties: map[string]string{"os": "Tinybox"}, Profiles: []string{"default"}, Expect: i.Hash()}
	w.must(KindImageUpdate, b)
	w.refused(api.PreconditionFail, KindImageUpdate, b)
	now, _ := w.s.View().Image("default", printOf("a"))
	if now.Properties["os"] != "Tinybox" || now.Size != i.Size || now.UploadedAt != i.UploadedAt {
		t.Errorf("it is %+v", now)
	}
}

func TestImageRecordsLastUse(t *testing.T) {
	w := withImages(t)
	w.now = w.now.Add(1)
	w.must(KindImageUse, ImageUse{Project: "web", Fingerprint: printOf("a")})
	if i, _ := w.s.View().Image("web", printOf("a")); !i.LastUsedAt.Equal(w.now) {
		t.Errorf("it was used at %v", i.LastUsedAt)
	}
	if i, _ := w.s.View().Image("default", printOf("a")); !i.LastUsedAt.IsZero() {
		t.Errorf("that of another project was used at %v", i.LastUsedAt)
	}
}

func TestAliasesNameImages(t *testing.T) {
	w := withImages(t)
	w.says(api.NotFound, "Image not found", KindImageAliasCreate, ImageAliasCreate{Alias: ImageAlias{Project: "default", Name: "x", Fingerprint: printOf("b")}})
	w.must(KindImageAliasCreate, ImageAliasCreate{Alias: ImageAlias{Project: "default", Name: "x", Fingerprint: printOf("a")}})
	w.says(api.Conflict, `Alias "x" already exists`, KindImageAliasRename, ImageAliasRename{Project: "default", Name: "tiny/1", NewName: "x"})
	w.must(KindImageAliasRename, ImageAliasRename{Project: "default", Name: "tiny/1", NewName: "tiny/2"})
	w.happened("image-alias-renamed /1.0/images/aliases/tiny%2F2")
	w.says(api.NotFound, "Image alias not found", KindImageAliasDelete, ImageAliasDelete{Project: "default", Name: "tiny/1"})

	a, _ := w.s.View().ImageAlias("default", "x")
	next := *a
	next.Description = "text"
	w.must(KindImageAliasUpdate, ImageAliasUpdate{Alias: next, Expect: a.Hash()})
	w.refused(api.PreconditionFail, KindImageAliasUpdate, ImageAliasUpdate{Alias: next, Expect: a.Hash()})
	i, _ := w.s.View().Image("default", printOf("a"))
	if all := w.s.View().AliasesOf(i); len(all) != 2 || all[1].Description != "text" {
		t.Errorf("its aliases are %+v", all)
	}
}

func TestProjectWithImagesIsNotEmpty(t *testing.T) {
	w := withImages(t)
	w.refused(api.InUse, KindProjectDelete, ProjectDelete{Name: "web"})
	if used := w.s.View().ProjectUsedBy("web"); !slices.Contains(used, "/1.0/images/"+printOf("a")+"?project=web") {
		t.Errorf("it is used by %q", used)
	}
	w.must(KindImageDelete, ImageDelete{Project: "web", Fingerprint: printOf("a")})
	w.must(KindProjectDelete, ProjectDelete{Name: "web"})
}

func TestImagesCountForTheDiskLimitOfTheirProject(t *testing.T) {
	w := newCluster(t)
	shop := Project{Name: "shop", Config: map[string]string{ProjectFeatureImages: "true", ProjectFeatureVolumes: "true", limitDisk: "3MiB"}}
	w.must(KindProjectCreate, ProjectCreate{Project: shop})
	w.must(KindEntityCreate, EntityCreate{ID: "pool", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	volume := func(id, size string) EntityCreate {
		return EntityCreate{ID: id, Kind: EntityVolume, Project: "shop", Pool: "local", Name: id, Type: "filesystem", Config: map[string]string{"size": size}, MemberID: "id1"}
	}
	w.must(KindImageCreate, ImageCreate{Image: imageRow("shop", "a"), MemberID: "id1"})
	w.refused(api.ProjectLimit, KindEntityCreate, volume("v", "3MiB"))
	w.must(KindEntityCreate, volume("v", "2MiB"))
	w.refused(api.ProjectLimit, KindImageCreate, ImageCreate{Image: imageRow("shop", "b"), MemberID: "id1"})
	less := shop
	less.Config = map[string]string{ProjectFeatureImages: "true", ProjectFeatureVolumes: "true", limitDisk: "2MiB"}
	w.says(api.ProjectLimit, `"limits.disk" is too low: the volumes and images in project "shop" use 3.00MiB in total`,
		KindProjectUpdate, ProjectUpdate{Project: less, Expect: shop.Hash()})
	w.must(KindImageDelete, ImageDelete{Project: "shop", Fingerprint: printOf("a")})
	w.must(KindProjectUpdate, ProjectUpdate{Project: less, Expect: shop.Hash()})
}

// A client of a project that uses the images of another one may add images there, but none that others would take for
// their own.
func TestRestrictedClientPlantsNoImageInAnotherProject(t *testing.T) {
	w := withImages(t)
	cert := certBody("ab")
	cert.Certificate.Restricted, cert.Certificate.Projects = true, []string{"mail"}
	w.must(KindCertificateAdd, cert)
	w.by = &api.EventRequestor{Username: "ab", Protocol: "tls"}
	public := imageRow("default", "b")
	public.Public = true
	w.refused(api.NotAuthorized, KindImageCreate, ImageCreate{Image: public, MemberID: "id1"})
	w.refused(api.NotAuthorized, KindImageCreate, ImageCreate{Image: imageRow("default", "b"), Aliases: []ImageAlias{{Name: "debian"}}, MemberID: "id1"})
	w.refused(api.NotAuthorized, KindImageAliasCreate, ImageAliasCreate{Alias: ImageAlias{Project: "default", Name: "debian", Fingerprint: printOf("a")}})
	w.must(KindImageCreate, ImageCreate{Image: imageRow("default", "b"), MemberID: "id1"})
	w.refused(api.NotAuthorized, KindImageDelete, ImageDelete{Project: "default", Fingerprint: printOf("b")})
}

func TestImageReplaceInheritsUserSettings(t *testing.T) {
	w := withImages(t)
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "lan"}})
	old := imageRow("default", "b")
	old.Cached, old.AutoUpdate, old.Public, old.Profiles = true, true, true, []string{"default", "lan"}
	old.Properties = map[string]string{"note": "mine", "serial": "1", "requirements.nesting": "true"}
	old.Source = &ImageSource{Server: "https://images.example", Alias: "tiny"}
	w.must(KindImageCreate, ImageCreate{Image: old, Aliases: []ImageAlias{{Name: "x", Description: "d"}, {Name: "y"}}, MemberID: "id1"})
	w.must(KindImageUse, ImageUse{Project: "default", Fingerprint: printOf("b")})
	used := w.now
	w.must(KindProfileDelete, ProfileDelete{Project: "default", Name: "lan"})
	next := imageRow("", "c")
	next.Properties = map[string]string{"serial": "2"}
	w.must(KindImageReplace, ImageReplace{Project: "default", Fingerprint: printOf("b"), Image: next, MemberID: "id2"})
	w.happened("image-created /1.0/images/"+printOf("c"), "image-refreshed /1.0/images/"+printOf("b"))
	i, ok := w.s.View().Image("default", printOf("c"))
	if !ok || !i.Cached || !i.AutoUpdate || !i.Public || !slices.Equal(i.Profiles, []string{"default"}) || i.Source.Alias != "tiny" || !i.LastUsedAt.Equal(used) {
		t.Fatalf("it is %+v", i)
	}
	if fmt.Sprint(i.Properties) != "map[note:mine serial:2]" {
		t.Errorf("it has the properties %v", i.Properties)
	}
	if aliases := w.s.View().AliasesOf(i); len(aliases) != 2 || aliases[0].Description != "d" {
		t.Errorf("it has the aliases %+v", aliases)
	}
	if w.s.View().ImageExists(printOf("b")) || w.holders("c") != "node2" {
		t.Errorf("the old files are still needed, or the new ones are on %q", w.holders("c"))
	}
	w.refused(api.NotFound, KindImageReplace, ImageReplace{Project: "default", Fingerprint: printOf("b"), Image: next, MemberID: "id2"})

	// Somebody has asked for the newer build itself: it stays what that one wanted.
	w.must(KindImageCreate, ImageCreate{Image: imageRow("default", "d"), Aliases: []ImageAlias{{Name: "z"}}, MemberID: "id1"})
	w.must(KindImageReplace, ImageReplace{Project: "default", Fingerprint: printOf("c"), Image: imageRow("", "d"), MemberID: "id2"})
	if i, _ = w.s.View().Image("default", printOf("d")); i.Cached || !i.Public || len(w.s.View().AliasesOf(i)) != 3 {
		t.Errorf("it is %+v", i)
	}
}

func TestImageUsedMeanwhileDoesNotExpire(t *testing.T) {
	w := withImages(t)
	i := imageRow("default", "b")
	i.Cached = true
	w.must(KindImageCreate, ImageCreate{Image: i, MemberID: "id1"})
	w.must(KindImageUse, ImageUse{Project: "default", Fingerprint: printOf("b")})
	unused := ImageDelete{Project: "default", Fingerprint: printOf("b"), UnusedSince: w.now.Add(-1)}
	w.refused(api.PreconditionFail, KindImageDelete, unused)
	w.refused(api.PreconditionFail, KindImageDelete, ImageDelete{Project: "default", Fingerprint: printOf("a"), UnusedSince: w.now.Add(1)})
	unused.UnusedSince = w.now
	w.must(KindImageDelete, unused)
}
