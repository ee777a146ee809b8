package state

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"incusd/api"
)

func TestRequestTakesEffectOnce(t *testing.T) {
	w := newCluster(t)
	w.issue("t", "node2")
	w.claim("t", "node2", "fp2")
	first := w.ask("same", KindMemberAdmit, admitBody("id2", "node2", "fp2"))
	w.must(KindMemberAbort, MemberAbort{ID: "id2", Fingerprint: "fp2"})
	before := content(t, w.s.View())
	again := w.ask("same", KindMemberAdmit, admitBody("id2", "node2", "fp2"))
	if again.Err != nil || !bytes.Equal(first.Value, again.Value) {
		t.Errorf("the second answer is %s %v, the first was %s", again.Value, again.Err, first.Value)
	}
	if content(t, w.s.View()) != before {
		t.Error("the request took effect twice")
	}
}

func TestRequestTakesEffectOnceInOneEntry(t *testing.T) {
	w := newCluster(t)
	cmd, err := NewCommand(KindConfigSet, "same", w.now, nil, ConfigSet{Set: map[string]string{"a": "1"}})
	if err != nil {
		t.Fatal(err)
	}
	unset, err := NewCommand(KindConfigSet, "other", w.now, nil, ConfigSet{Replace: true})
	if err != nil {
		t.Fatal(err)
	}
	w.entry(cmd, unset, cmd)
	if got := w.s.View().Config(); len(got) != 0 {
		t.Errorf("config %v", got)
	}
	if len(w.events) != 2 {
		t.Errorf("%d events, want those of two commands", len(w.events))
	}
}

func TestRequestIsRememberedOverASnapshot(t *testing.T) {
	w := clusterAtVersion(t, 3)
	first := w.ask("same", KindClusterEnable, enableBody()) // rejected
	w2 := newWorld(t)
	if err := w2.s.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
		t.Fatal(err)
	}
	w2.index = w.index
	again := w2.ask("same", KindMemberActivate, MemberActivate{ID: "id1"})
	if first.Err == nil || again.Err == nil || *again.Err != *first.Err {
		t.Errorf("answers %v and %v", first.Err, again.Err)
	}
}

func TestResentRejectionKeepsItsTextWithoutStoringIt(t *testing.T) {
	w := newCluster(t)
	first := w.ask("same", KindProjectDelete, ProjectDelete{Name: "default"})
	snapshot := persist(t, w.s.View())
	if first.Err == nil || bytes.Contains(snapshot, []byte(first.Err.Message)) {
		t.Fatalf("the answer is %v, and the snapshot:\n%s", first.Err, snapshot)
	}
	restored := newWorld(t)
	if err := restored.s.Restore(bytes.NewReader(snapshot)); err != nil {
		t.Fatal(err)
	}
	restored.index = w.index
	if again := restored.ask("same", KindProjectDelete, ProjectDelete{Name: "default"}); again.Err == nil || *again.Err != *first.Err {
		t.Errorf("answers %v and %v", first.Err, again.Err)
	}
}

func TestResentRejectionStaysRejectedWhenItsCauseHasEnded(t *testing.T) {
	w := newCluster(t)
	w.ask("same", KindProjectDelete, ProjectDelete{Name: "web"})
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web"}})
	before := w.s.View()
	again := w.ask("same", KindProjectDelete, ProjectDelete{Name: "web"})
	if again.Err == nil || again.Err.Reason != api.NotFound || !strings.Contains(again.Err.Hint, "run the command again") {
		t.Errorf("the second answer is %+v", again.Err)
	}
	after := w.s.View()
	if content(t, after) != content(t, before) || !after.counts.equal(before.counts) || len(w.events) > 0 || closed(before.Watch()) {
		t.Error("the resent request has had an effect")
	}
}

func TestRequestsAreBoundedByNumber(t *testing.T) {
	w := newCluster(t)
	set := func(request, value string) {
		w.ask(request, KindConfigSet, ConfigSet{Set: map[string]string{"a": value}})
	}
	set("first", "1")
	for i := range MaxRequests - 1 {
		set(fmt.Sprintf("x%d", i), "2")
	}
	set("first", "3")
	if got := w.s.View().Config()["a"]; got != "2" {
		t.Errorf("a=%s: the oldest remembered request was forgotten", got)
	}
	set("one more", "2")
	set("first", "4")
	if got := w.s.View().Config()["a"]; got != "4" {
		t.Errorf("a=%s: more than %d requests are remembered", got, MaxRequests)
	}
	if n := w.s.View().counts.requests; n != MaxRequests || len(w.s.requestSeqs) != n {
		t.Errorf("%d requests, %d in the index", n, len(w.s.requestSeqs))
	}
}

func TestCommandWithoutRequestIsNotRemembered(t *testing.T) {
	w := newCluster(t)
	n := w.s.View().counts.requests
	for _, value := range []string{"1", "2"} {
		w.ask("", KindConfigSet, ConfigSet{Set: map[string]string{"a": value}})
	}
	if got := w.s.View().Config()["a"]; got != "2" {
		t.Errorf("a=%s", got)
	}
	if got := w.s.View().counts.requests; got != n {
		t.Errorf("%d requests, want %d", got, n)
	}
}

// large changes the volume "a" of pair n times. The volume's row has some 240 KB.
func (w *world) large(n int) {
	w.t.Helper()
	for range n {
		w.asked++
		e, _ := w.s.View().Entity("a")
		config := map[string]string{}
		for _, key := range []string{"user.a", "user.b", "user.c", "user.d"} {
			config[key] = fmt.Sprint(w.asked, strings.Repeat("x", 60000))
		}
		w.must(KindEntityUpdate, EntityUpdate{ID: e.ID, Expect: e.Hash(), Config: config})
		e, _ = w.s.View().Entity("a")
		w.made(e.ID, "id1", e.Revision)
	}
}

//test:norace
func TestStateDoesNotGrowWithTheNumberOfChanges(t *testing.T) {
	w := pair(t, CommandVersion)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.made("a", "id1", 1)
	w.large(1)
	once := len(persist(t, w.s.View()))
	const changes = 30
	w.large(changes)
	// Each change leaves two remembered answers: to the change itself, and to the member's report.
	if each := (len(persist(t, w.s.View())) - once) / changes; each > 1000 {
		t.Errorf("each change of a volume leaves %d bytes", each)
	}
}

//test:norace
func TestCachedResultsAreBoundedBySize(t *testing.T) {
	w := clusterAtVersion(t, 3) // later versions do not store the text of a rejection
	long := strings.Repeat("ä", MaxErrorText)
	refuse := func(request string) Result {
		return w.ask(request, KindProfileUpdate, ProfileUpdate{Profile: Profile{Project: "default", Name: long}})
	}
	first := refuse("first")
	if n := len(first.Err.Message); n > MaxErrorText || !utf8.ValidString(first.Err.Message) {
		t.Errorf("a refusal of %d bytes: %.40q", n, first.Err.Message)
	}
	if again := refuse("first"); *again.Err != *first.Err {
		t.Errorf("the second answer is %v", again.Err)
	}
	for i := range 2 * MaxResultBytes / MaxErrorText {
		refuse(fmt.Sprint(i))
	}
	counts := w.s.View().counts
	if counts.resultBytes > MaxResultBytes || counts.resultBytes < MaxResultBytes-2*MaxErrorText {
		t.Errorf("%d answers have %d bytes, the limit is %d", counts.requests, counts.resultBytes, MaxResultBytes)
	}
}

// Members with command version 1 remember the whole rows that a command has made. After an upgrade, a member that has
// followed the log and a member that began with a snapshot must forget the same answers. Neither may carry out a
// request twice.
//
//test:norace
func TestUpgradeDropsLongResults(t *testing.T) {
	w := pair(t, 1)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.made("a", "id1", 1)
	w.large(40)
	if n := w.s.View().counts.resultBytes; n < 2*MaxResultBytes {
		t.Fatalf("only %d bytes of answers", n)
	}
	late := newWorld(t)
	if err := late.s.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
		t.Fatal(err)
	}
	late.index, late.asked = w.index, w.asked
	change := "r" + fmt.Sprint(w.asked-1) // the request before the member's report
	for _, w := range []*world{w, late} {
		w.must(KindClusterUpgrade, ClusterUpgrade{Version: 2, Members: []string{"id1", "id2"}})
		if n := w.s.View().counts.resultBytes; n > MaxResultBytes {
			t.Errorf("%d bytes of answers after the upgrade", n)
		}
		before := content(t, w.s.View())
		for _, id := range []string{change, "r" + fmt.Sprint(w.asked)} {
			res := w.ask(id, KindConfigSet, ConfigSet{Set: map[string]string{"user.x": "again"}})
			if content(t, w.s.View()) != before {
				t.Errorf("request %s took effect twice", id)
			}
			if id == change && !errors.Is(res.Err, api.OutcomeUnknown) {
				t.Errorf("a request whose answer went is told %v", res.Err)
			}
		}
		w.large(2)
	}
	if !bytes.Equal(persist(t, w.s.View()), persist(t, late.s.View())) {
		t.Error("the member with the snapshot has another state")
	}
}

func TestDetailOfARejectionIsStoredOnlyIfAllMembersCanReadIt(t *testing.T) {
	for version, want := range map[int]bool{3: false, 4: true} {
		w := clusterAtVersion(t, version)
		if err := w.do(KindForwardDelete, ForwardDelete{}).Err; !errors.Is(err, api.ForwardNotFound) {
			t.Errorf("version %d: the answer is %+v", version, err)
		}
		if stored := bytes.Contains(persist(t, w.s.View()), []byte(`"detail"`)); stored != want {
			t.Errorf("version %d: the detail is stored: %v", version, stored)
		}
	}
}

func TestEvictedRequestIsNotAppliedAgain(t *testing.T) {
	w := newCluster(t)
	first, err := NewCommand(KindConfigSet, "first", w.now, nil, ConfigSet{Set: map[string]string{"a": "1"}})
	if err != nil {
		t.Fatal(err)
	}
	first.Since = w.s.View().NextRequest()
	delayed := first
	delayed.Request = "delayed"
	w.entry(first)
	for i := range MaxRequests - 1 {
		w.ask(fmt.Sprint("x", i), KindConfigSet, ConfigSet{Set: map[string]string{"a": "2"}})
	}
	if res := w.entry(first)[0]; res.Err != nil {
		t.Errorf("the oldest retained request is answered with %v", res.Err)
	}
	if res := w.entry(delayed)[0]; res.Err != nil { // it evicts the first
		t.Errorf("a new request of the same age is answered with %v", res.Err)
	}
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{"a": "3"}})
	next := w.s.View().NextRequest()
	res := w.entry(first)[0]
	if got := w.s.View().Config()["a"]; got != "3" || !errors.Is(res.Err, api.OutcomeUnknown) || res.NextRequest != next {
		t.Errorf("a=%s, and the evicted request is answered with %+v", got, res)
	}
	if Fit(&first, clusterAtVersion(t, 3).s.View()); first.Since != 0 {
		t.Error("older members get a field that they cannot decode")
	}
}

func TestLargeInstanceEvictsNoMoreResultsThanASmallOne(t *testing.T) {
	w := withInstance(newCluster(t))
	create, before := container("large", "large"), w.s.View().counts.resultBytes
	create.Instance.Config = map[string]string{"user.a": strings.Repeat("x", 60000)}
	w.must(KindInstanceCreate, create)
	w.must(KindInstanceDelete, InstanceDelete{ID: "large"})
	if added := w.s.View().counts.resultBytes - before; added > 2*MaxResultBytes/MaxRequests {
		t.Errorf("two results have %d bytes", added)
	}
}
