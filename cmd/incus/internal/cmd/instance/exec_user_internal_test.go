package instance

import (
	"strings"
	"testing"
)

func FuzzFindAccount(f *testing.F) {
	f.Add("www\nwww-data2:x:1:1::/:\n:::")
	f.Fuzz(func(t *testing.T, others string) {
		got, ok := findAccount(others+"\nwww-data:x:33:34::/var/www:/bin/sh\n", "www-data")
		if !strings.Contains(others, "www-data:") && (!ok || got != account{33, "34", "/var/www"}) {
			t.Errorf("got %+v, %v", got, ok)
		}
	})
}
