package state

import "testing"

func TestSettingsWatchEndsForSettingsAndMembersOnly(t *testing.T) {
	set := func(key, value string) func(*world) {
		return func(w *world) { w.must(KindConfigSet, ConfigSet{Set: map[string]string{key: value}}) }
	}
	tests := []struct {
		name string
		do   func(*world)
		ends bool
	}{
		{"new key", set("images.auto_update_interval", "1"), true},
		{"new value", set("images.remote_cache_expiry", "2"), true},
		{"unset", set("images.remote_cache_expiry", ""), true},
		{"omitted from a replacement", func(w *world) { w.must(KindConfigSet, ConfigSet{Replace: true}) }, true},
		{"new leader", func(w *world) { w.must(KindLeaderElected, LeaderElected{ID: "id1", Term: 3}) }, true},
		{"replaced store", func(w *world) { w.s.WakeWatchers() }, true},
		{"same value", set("images.remote_cache_expiry", "1"), false},
		{"user key", set("user.note", "1"), false},
		{"token", func(w *world) { w.issue("t", "node2") }, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newCluster(t)
			set("images.remote_cache_expiry", "1")(w)
			view := w.s.View()
			tt.do(w)
			if got := closed(view.WatchSettings()); got != tt.ends {
				t.Errorf("the watch has ended: %v", got)
			}
		})
	}
}
