package spelling

import "testing"

func TestNearestSuggestsTheClosestWord(t *testing.T) {
	known := []string{"name", "driver", "server_name", "dir", "btrfs"}
	for word, want := range map[string]string{
		"DIR": "dir", "dir.": "dir", "drvier": "driver", "serverName": "server_name", "server-name": "server_name",
		"size": "", "zfs": "", "btfs": "btrfs", "ｄｉｒ": "dir",
	} {
		if got := Nearest(word, known); got != want {
			t.Errorf("%s: got %q, want %q", word, got, want)
		}
	}
}
