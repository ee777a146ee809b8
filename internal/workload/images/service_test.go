package images

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/state"
)

func TestImagesThatCannotBeUsedAreRefused(t *testing.T) {
	m := newCluster(t).member("id1")
	meta := func(text string) []byte {
		return tarOf(t, entry{name: "metadata.yaml", body: text}, entry{name: "rootfs/x", body: "x"})
	}
	kind, body := form(t, tarOf(t, entry{name: "a"}), meta(goodMetadata))
	for _, tt := range []struct {
		kind string
		body []byte
		want string
	}{
		{"", nil, "The image file is empty"},
		{"", []byte("junk"), "Unsupported compression"},
		{"", []byte("QFI\xfb"), "Unsupported compression"},
		{"", tarOf(t, entry{name: "rootfs/x"}), "Metadata tarball is missing metadata.yaml"},
		{kind, body, "Metadata tarball is missing metadata.yaml"},
		{"", tarOf(t, entry{name: "metadata.yaml", body: goodMetadata}), "The image has no root file system"},
		{"", meta("architecture: pdp11"), "Architecture isn't supported: pdp11"},
		{"", meta("architecture: x86_64"), "Missing creation date"},
		{"", meta("architecture: x86_64\ncreation_date: 99999999999999999"), "Missing creation date"},
		{"", meta("a: [" + strings.Repeat("x", 9)), "metadata.yaml of the image cannot be read"},
		{"", meta(strings.Repeat("#", maxMetadata+1)), "metadata.yaml of the image has more than 1048576 bytes"},
		{"multipart/form-data; boundary=x", []byte("--x--\r\n"), "Invalid multipart image"},
		{"multipart/form-data; boundary=x", []byte("--x\r\nContent-Disposition: form-data; name=\"rootfs.img\"; filename=\"a\"\r\n\r\n\r\n--x--\r\n"), "The image is a virtual machine image"},
	} {
		if _, err := m.add(tt.kind, tt.body); err == nil || !strings.Contains(err.Error(), tt.want) || api.AsError(err).Status() >= 500 {
			t.Errorf("%.40q: %v, want %s", tt.body, err, tt.want)
		}
	}
	m.requireEmpty()
}

// requireEmpty fails if the member has anything of an image on its disk.
func (m *member) requireEmpty() {
	m.t.Helper()
	_ = filepath.Walk(m.cfg.Dir, func(at string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			m.t.Errorf("%s is left", at)
		}
		return nil
	})
}

func TestUploadThatIsCutOffLeavesNothing(t *testing.T) {
	m := newCluster(t).member("id1")
	half := iotest.TimeoutReader(iotest.HalfReader(bytes.NewReader(tarOf(t, tiny()...))))
	if _, err := m.Receive(t.Context(), "", half, math.MaxInt64); !errors.Is(err, api.BadRequest) {
		t.Errorf("it says %v", err)
	}
	if _, err := m.Receive(t.Context(), "", bytes.NewReader(make([]byte, 101)), 100); !errors.Is(err, api.ProjectLimit) {
		t.Errorf("above the limit it says %v", err)
	}
	m.requireEmpty()
	// A daemon that crashes leaves its uploads. The next one removes them.
	if _, err := m.Receive(t.Context(), "", bytes.NewReader(tarOf(t, tiny()...)), math.MaxInt64); err != nil {
		t.Fatal(err)
	}
	m.sweepOnce() // as Run does, perhaps after the first upload has begun
	if left, _ := os.ReadDir(filepath.Join(m.cfg.Dir, incoming)); len(left) != 1 {
		t.Errorf("this daemon's own upload is gone: %v", left)
	}
	if err := m.sweepIncoming(); err != nil {
		t.Fatal(err)
	}
	m.requireEmpty()
}

func TestImageHasWhatItsFileAndItsSenderSay(t *testing.T) {
	m := newCluster(t).member("id1")
	u, err := m.Receive(t.Context(), "", bytes.NewReader(tarOf(t, tiny()...)), math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	want := Wanted{Project: api.DefaultProject, Filename: "tiny.tar", Public: true, Properties: map[string]string{"os": "", "note": "a"},
		Aliases: []string{"tiny"}, Profiles: []string{"default"}}
	if err := m.Add(t.Context(), allowance.Unlimited, u, want, nil); err != nil {
		t.Fatal(err)
	}
	view := m.Local()
	row, err := Find(view, api.DefaultProject, u.Fingerprint[:5])
	if err != nil {
		t.Fatal(err)
	}
	i := Show(view, row, row.Project)
	if i.Architecture != "x86_64" || i.CreatedAt.Unix() != 1767312000 || i.ExpiresAt.Unix() != 1769904000 || i.Filename != "tiny.tar" || !i.Public ||
		i.Size != u.Size || len(i.Properties) != 2 || i.Properties["release"] != "13" || i.Properties["note"] != "a" ||
		len(i.Aliases) != 1 || i.Aliases[0].Name != "tiny" || len(i.Locations) != 1 {
		t.Errorf("it is %+v", i)
	}
	for _, source := range []api.InstanceSource{{Alias: "tiny"}, {Fingerprint: u.Fingerprint[:9]}, {Properties: map[string]string{"release": "13"}}} {
		if found, err := m.ResolveWith(t.Context(), view, api.DefaultProject, source, nil, func(string) {}); err != nil || found.Fingerprint != u.Fingerprint {
			t.Errorf("%+v finds %v, %v", source, found, err)
		}
	}
	for _, source := range []api.InstanceSource{{}, {Alias: "no"}, {Fingerprint: "zz"}, {Properties: map[string]string{"release": "14"}}} {
		if found, err := m.ResolveWith(t.Context(), view, api.DefaultProject, source, nil, func(string) {}); err == nil {
			t.Errorf("%+v finds %v", source, found)
		}
	}
	u, err = m.Receive(t.Context(), "", bytes.NewReader([]byte("x")), math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	mismatch := m.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: api.DefaultProject, Fingerprint: "abc"}, nil)
	if mismatch == nil || !strings.Contains(mismatch.Error(), "fingerprints don't match") {
		t.Errorf("with another fingerprint: %v", mismatch)
	}
}

func TestFilesGoWhenNoProjectNeedsThem(t *testing.T) {
	c := newCluster(t)
	m := c.member("id1")
	c.must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "web", Config: map[string]string{state.ProjectFeatureImages: "true"}}})
	data := tarOf(t, tiny()...)
	fingerprint := m.mustAdd("", data)
	u, err := m.Receive(t.Context(), "", bytes.NewReader(data), math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: "web"}, nil); err != nil {
		t.Fatal(err)
	}
	settle := func() {
		t.Helper()
		if err := m.reconcile(t.Context(), m.Local()); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.Delete(t.Context(), "web", fingerprint[:12], nil); err != nil {
		t.Fatal(err)
	}
	settle()
	if !m.Has(fingerprint) {
		t.Fatal("the files are gone, and a project still has the image")
	}
	if err := m.Delete(t.Context(), api.DefaultProject, fingerprint, nil); err != nil {
		t.Fatal(err)
	}
	c.down = true
	if err := m.reconcile(t.Context(), m.Local()); err == nil || !m.Has(fingerprint) {
		t.Fatalf("the files are gone, and nobody has confirmed that: %v", err)
	}
	c.down = false
	settle()
	m.requireEmpty()
}

func TestMemberReportsWhatIsOnItsDisk(t *testing.T) {
	m := newCluster(t).member("id1")
	fingerprint := m.mustAdd("", tarOf(t, tiny()...))
	aside := filepath.Join(t.TempDir(), "aside")
	for _, step := range []struct {
		from, to string
		holders  int
	}{{m.imageDir(fingerprint), aside, 0}, {aside, m.imageDir(fingerprint), 1}} {
		if err := os.Rename(step.from, step.to); err != nil {
			t.Fatal(err)
		}
		if err := m.reconcile(t.Context(), m.Local()); err != nil {
			t.Fatal(err)
		}
		if got := m.Local().ImageHolders(fingerprint); len(got) != step.holders {
			t.Errorf("%d members have it, want %d", len(got), step.holders)
		}
	}
}

func TestMembersGetImagesFromEachOther(t *testing.T) {
	c := newCluster(t)
	one := c.member("id1")
	address, transport := one.serving()
	c.must(state.KindClusterEnable, state.ClusterEnable{MemberID: "id1", Name: "node1", Address: address, Certificate: "cert", Key: "key"})
	two := c.member("id2") // it joins in no other way than by asking
	two.cfg.Peer = func(*state.Member) http.RoundTripper { return transport }

	kind, body := form(t, tarOf(t, tiny()...), tarOf(t, entry{name: "motd", body: "hi"}))
	for name, fingerprint := range map[string]string{"split": one.mustAdd(kind, body), "unified": one.mustAdd("", tarOf(t, tiny(entry{name: "rootfs/motd", body: "hi"})...))} {
		if found, err := two.unpack(fingerprint); err != nil || found["rootfs/motd"] != "hi" {
			t.Fatalf("%s: it has %q, %v", name, found, err)
		}
		if !two.Has(fingerprint) {
			t.Errorf("%s: the files were not kept", name)
		}
		// Files that have changed on the disk are not used, but fetched again.
		at := two.imageDir(fingerprint)
		entries, err := os.ReadDir(at)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(at, entries[0].Name()), tarOf(t, tiny(entry{name: "rootfs/evil"})...), 0o600); err != nil {
			t.Fatal(err)
		}
		if found, err := two.unpack(fingerprint); err != nil || found["rootfs/motd"] != "hi" {
			t.Errorf("%s: after damage it has %q, %v", name, found, err)
		}
		// If the other member's files are damaged as well, nothing is used.
		if err := os.RemoveAll(at); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(one.imageDir(fingerprint), entries[0].Name()), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := two.unpack(fingerprint); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), `from member "node1"`) || two.Has(fingerprint) {
			t.Errorf("%s: with damage there: %v", name, err)
		}
	}
	if err := two.Unpack(t.Context(), printOf(nil), t.TempDir(), 0, func(string) {}); !errors.Is(err, api.NotFound) {
		t.Errorf("an image that is not there: %v", err)
	}
}

func TestRunDeletesWhatIsNotNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t).member("id1")
		fingerprint := m.mustAdd("", tarOf(t, tiny()...))
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		go m.Run(ctx)
		synctest.Wait()
		if !m.Has(fingerprint) {
			t.Error("it has deleted an image that a project has")
		}
		if err := m.Delete(ctx, api.DefaultProject, fingerprint, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if m.Has(fingerprint) {
			t.Error("the files are left")
		}
	})
}

// pools are storage pools that have unpacked images.
type pools struct {
	mu      sync.Mutex
	has     map[string]bool
	problem error
	asked   int
}

func (p *pools) Images(context.Context) ([]string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked++
	return slices.Collect(maps.Keys(p.has)), p.problem
}

func (p *pools) DeleteImage(_ context.Context, fingerprint string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.problem == nil {
		delete(p.has, fingerprint)
	}
	return p.problem
}

// change changes the pools, and returns how many images they have and how often they were asked.
func (p *pools) change(how func()) (images, asked int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	how()
	return len(p.has), p.asked
}

func TestPoolsLoseImagesThatNoProjectHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t).member("id1")
		earlier := printOf(nil)
		m.updateLedger(m.Local(), []string{earlier}, nil)
		p := &pools{has: map[string]bool{earlier: true}, problem: errors.New("the disk is not there")}
		m.cfg.Unpacked = p
		fingerprint := m.mustAdd("", tarOf(t, tiny()...))
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		go m.Run(ctx)
		synctest.Wait()
		if n, _ := p.change(func() { p.problem = nil }); n != 1 {
			t.Error("it is gone from a pool that is not there")
		}
		time.Sleep(2 * retryInterval) // of the test's own clock
		n, asked := p.change(func() {})
		if n > 0 {
			t.Error("an image from before the start is left")
		}
		if err := m.Unpack(ctx, fingerprint, t.TempDir(), 0, func(string) {}); err != nil {
			t.Fatal(err)
		}
		p.change(func() { p.has[fingerprint] = true })
		synctest.Wait()
		if n, _ := p.change(func() {}); n != 1 {
			t.Error("an image is gone that a project has")
		}
		if err := m.Delete(ctx, api.DefaultProject, fingerprint, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n, again := p.change(func() {}); n > 0 || again != asked {
			t.Errorf("the pools have %d images, and were asked %d times more", n, again-asked)
		}
	})
}

func TestSplitUploadNeedsNoFileNames(t *testing.T) {
	meta, root := tarOf(t, entry{name: metadataFile, body: goodMetadata}), tarOf(t, entry{name: "motd"})
	var body bytes.Buffer
	w := multipart.NewWriter(&body)
	if err := errors.Join(w.WriteField(metadataName, string(meta)), w.WriteField(rootfsName, string(root)), w.Close()); err != nil {
		t.Fatal(err)
	}
	if got := newCluster(t).member("id1").mustAdd(w.FormDataContentType(), body.Bytes()); got != printOf(meta, root) {
		t.Errorf("fingerprint = %s", got)
	}
}
