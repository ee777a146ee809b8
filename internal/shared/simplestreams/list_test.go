package simplestreams

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func hash(digit string) string { return strings.Repeat(digit, 64) }

// build returns a version with a metadata file and two root file systems. Fingerprints are made of digits.
func build(serial, squashfs, tarball string) string {
	return fmt.Sprintf(`%q:{"items":{"incus.tar.xz":{"ftype":"incus.tar.xz","path":"a/%[1]s/incus.tar.xz","size":10,"sha256":%[2]q,"combined_squashfs_sha256":%[3]q,"combined_sha256":%[4]q,
		"combined_disk-kvm-img_sha256":%[2]q},"root.squashfs":{"ftype":"squashfs","path":"a/%[1]s/rootfs.squashfs","size":20,"sha256":%[2]q},
		"r":{"ftype":"root.tar.xz","path":"a/%[1]s/rootfs.tar.xz","size":30,"sha256":%[2]q},"disk":{"ftype":"disk-kvm.img","path":"a/d","sha256":%[2]q}}}`,
		serial, hash("0"), hash(squashfs), hash(tarball))
}

func product1(arch, variant, aliases string, builds ...string) string {
	return fmt.Sprintf(`"tiny:1:%s:%s":{"aliases":%q,"arch":%[1]q,"os":"Tiny","release":"1","release_title":"one","variant":%[2]q,"requirements":{"nesting":true},"support_eol":"2027-01-02","versions":{%[4]s}}`,
		arch, variant, aliases, strings.Join(builds, ","))
}

func parse(t *testing.T, products ...string) []*Image {
	t.Helper()
	images, err := Parse([]byte(`{"products":{` + strings.Join(products, ",") + `}}`))
	if err != nil {
		t.Fatal(err)
	}
	return images
}

func TestAliasMeansTheNewestBuildForTheMachine(t *testing.T) {
	images := parse(t,
		product1("amd64", "default", "tiny/1, tiny", build("20260101_01:02", "a", "b"), build("20260102_03:04", "c", "d")),
		product1("arm64", "default", "tiny/1,tiny", build("20260103_00:00", "e", "f")),
		product1("amd64", "cloud", "tiny/1/cloud", build("20260101", "1", "2"), build("new", "3", "4")),
		product1("z80", "default", "tiny", build("20260101", "5", "6")),
	)
	if len(images) != 8 {
		t.Errorf("%d images", len(images))
	}
	machine := []string{"x86_64", "i686"}
	for name, want := range map[string]string{
		"tiny": "c", "tiny/1": "c", "tiny/1/amd64": "c", "tiny/arm64": "e", "tiny/1/cloud": "1", "tiny/1/cloud/amd64": "1", "aaaa": "a", hash("f"): "f",
	} {
		if i, err := Find(images, name, machine); err != nil || i.Fingerprint != hash(want) {
			t.Errorf("%s is %+v, %v", name, i, err)
		}
	}
	if i, err := Find(images, "tiny", []string{"riscv64"}); err != nil || i.Fingerprint != hash("c") && i.Fingerprint != hash("e") {
		t.Errorf("on another machine it is %+v, %v", i, err)
	}
	for _, name := range []string{"", "no", "tiny/2", "tiny/1/arm"} {
		if i, err := Find(images, name, machine); !errors.Is(err, api.NotFound) {
			t.Errorf("%q is %+v, %v", name, i, err)
		}
	}
	i, _ := Find(images, "tiny", machine)
	if i.Properties["description"] != "Tiny one amd64 (20260102_03:04)" || i.Properties["requirements.nesting"] != "true" || i.Properties["type"] != "squashfs" ||
		i.Size() != 30 || i.CreatedAt.Day() != 2 || i.ExpiresAt.Year() != 2027 || !slices.Equal(i.Aliases, []string{"tiny/1", "tiny"}) {
		t.Errorf("it is %+v", i)
	}
}

func TestFilesOutsideTheServerAreLeftOut(t *testing.T) {
	for _, path := range []string{"/../x", "/", "..", "../x", "a/../../x", "", "a?b", "https://example.com/x"} {
		one := strings.ReplaceAll(build("20260101", "a", "b"), "a/20260101/incus.tar.xz", path)
		if images := parse(t, product1("amd64", "default", "tiny", one)); len(images) != 0 {
			t.Errorf("%q: %+v", path, images[0])
		}
	}
	if images := parse(t, product1("amd64", "default", "tiny", build("20260101", "x", "y"))); len(images) != 0 {
		t.Errorf("without hashes: %+v", images[0])
	}
}

func TestPathsAreNormalized(t *testing.T) {
	for path, want := range map[string]string{"/a/x": "a/x", "./a/x": "a/x", "a//x": "a/x", "b/../a/x": "a/x", "..x": "..x"} {
		one := strings.ReplaceAll(build("20260101", "a", "b"), "a/20260101/incus.tar.xz", path)
		if images := parse(t, product1("amd64", "default", "tiny", one)); len(images) == 0 || images[0].Files[0].Path != want {
			t.Errorf("image at %q: %+v", path, images)
		}
		index := fmt.Appendf(nil, `{"index":{"a":{"datatype":"image-downloads","path":%q,"products":["a"]}}}`, path)
		if got, err := lists(index); !slices.Equal(got, []string{want}) {
			t.Errorf("list at %q: %q, %v", path, got, err)
		}
	}
}

func TestEveryListedArchitectureCanBeNamed(t *testing.T) {
	kernel := map[string]string{"armel": "armv6l", "armhf": "armv7l", "amd64": "x86_64", "x86_64_v2": "x86_64", "generic_64": "x86_64", "mipsel": "mips"}
	var products []string
	for listed := range kernel {
		products = append(products, product1(listed, "default", "tiny", build("20260101", "a", "b")))
	}
	images := parse(t, products...)
	for listed, want := range kernel {
		if i, err := Find(images, "tiny/"+listed, nil); err != nil || i.Listed != listed || i.Architecture != want {
			t.Errorf("%s: %+v, %v", listed, i, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"products":{` + product1("amd64", "default", "tiny", build("20260101", "a", "b")) + `}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		images, err := Parse(data)
		if err != nil {
			return
		}
		for _, i := range images {
			if !isHash(i.Fingerprint) || len(i.Files) == 0 {
				t.Errorf("%+v", i)
			}
		}
		_, _ = Find(images, "tiny", []string{"x86_64"}) // it must not panic
		_, _ = lists(data)
	})
}

// Without white space, the list of the Linux Containers image server had 1.7 MB.
func TestListFiveTimesAsLargeAsThePublicOneIsRead(t *testing.T) {
	var products []string
	for size := 0; size < 5*1_700_000; size += len(products[0]) {
		variant := fmt.Sprint(len(products))
		products = append(products, product1("amd64", variant, "tiny/1/"+variant+",tiny/one/"+variant,
			build("20260101_01:02", "a", "b"), build("20260102_01:02", "c", "d"), build("20260103_01:02", "e", "f")))
	}
	if images := parse(t, products...); len(images) != 6*len(products) {
		t.Errorf("%d products have %d images", len(products), len(images))
	}
}
