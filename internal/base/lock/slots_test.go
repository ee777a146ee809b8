package lock

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOwnerWithManyJobsDoesNotDelayAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots, started := NewSlots(1), make(chan string)
		const owners = "aaaab"
		for _, owner := range strings.Split(owners, "") {
			go func() {
				free, _ := slots.Take(t.Context(), owner)
				defer free()
				started <- owner
			}()
			time.Sleep(time.Second) // virtual
		}
		var order string
		for range owners {
			order += <-started
		}
		if order != "abaaa" {
			t.Errorf("the order is %s", order)
		}
	})
}
