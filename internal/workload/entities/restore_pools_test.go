package entities

import (
	"errors"
	"strings"
	"testing"

	"incusd/api"
)

func TestInvalidPoolDefinitionsAreRefused(t *testing.T) {
	for _, texts := range []string{"local", "=dir", "local=", "local=dir,source", "local=dir,=x", "local=defer,size=1", "a=dir a=zfs", "a=dir,volatile.x=1"} {
		if _, err := parsePoolRequests(strings.Fields(texts)); !errors.Is(err, api.BadRequest) {
			t.Errorf("%s: %v", texts, err)
		}
	}
}

func FuzzPoolDefinition(f *testing.F) {
	f.Add("local=zfs,source=tank/a=b,volume.size=")
	f.Fuzz(func(t *testing.T, text string) {
		requests, _ := parsePoolRequests([]string{text})
		for name, request := range requests {
			if !strings.HasPrefix(text+",", name+"="+request.driver+",") {
				t.Errorf("%q has the pool %q with the driver %q", text, name, request.driver)
			}
			for key, value := range request.config {
				if !strings.Contains(text+",", ","+key+"="+value+",") {
					t.Errorf("%q has %q=%q", text, key, value)
				}
			}
		}
	})
}
