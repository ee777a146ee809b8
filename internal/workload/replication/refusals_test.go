package replication

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHolderThatRepeatedlyLosesItsReplicaWaitsLongerEachTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		c := candidate{"i1", "m2"}
		for _, want := range []time.Duration{time.Minute, 4 * time.Minute, 16 * time.Minute} {
			r.add(c)
			r.penalize(c)
			time.Sleep(want - time.Second)
			if !r.has(c) {
				t.Fatalf("the refusal has ended before %s", want)
			}
			time.Sleep(time.Second)
			if r.has(c) {
				t.Fatalf("the refusal lasts beyond %s", want)
			}
		}
	})
}
