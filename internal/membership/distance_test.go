package membership

import (
	"testing"
	"time"
)

func inMilliseconds(all ...int) (out []time.Duration) {
	for _, n := range all {
		out = append(out, time.Duration(n)*time.Millisecond)
	}
	return out
}

func TestElectionTimeoutForDistances(t *testing.T) {
	for name, test := range map[string]struct {
		voters        int
		measured      []int
		current, want time.Duration
	}{
		"LAN":                            {3, []int{1, 10}, 0, 0},
		"nothing is measured yet":        {3, nil, 0, 0},
		"one distant voter":              {3, []int{1, 11}, 0, 1500},
		"raised without all voters":      {3, []int{150}, 0, 1500},
		"very distant":                   {3, []int{1, 600}, 1500, 2500},
		"lowered to the LAN's":           {3, []int{1, 8}, 1500, 0},
		"lowered by some steps":          {3, []int{1, 100}, 2500, 1500},
		"not lowered near the threshold": {3, []int{1, 9}, 1500, 1500},
		"not lowered near a step":        {3, []int{1, 490}, 2500, 2500},
		"not lowered without all voters": {3, []int{1}, 1500, 1500},
		"sole voter":                     {1, nil, 1500, 0},
	} {
		d := distances{voters: test.voters, measured: inMilliseconds(test.measured...)}
		if got := d.election(test.current * time.Millisecond); got != test.want*time.Millisecond {
			t.Errorf("%s: got %s, want %d ms", name, got, test.want)
		}
	}
}

func TestWhichVoterIsClearlyCloserToAMajority(t *testing.T) {
	for name, test := range map[string]struct {
		voters            int
		leader, candidate []int
		want              bool
	}{
		"two at the other site":         {3, []int{80, 80}, []int{80, 1}, true},
		"three sites":                   {3, []int{80, 80}, []int{80, 60}, false},
		"a gain of a few milliseconds":  {3, []int{12, 12}, []int{12, 4}, false},
		"its neighbor is offline":       {3, []int{80}, []int{80}, false},
		"it reaches no voter":           {3, []int{80, 80}, nil, false},
		"one neighbor is no majority":   {5, []int{80, 80, 80, 80}, []int{1, 80, 80, 80}, false},
		"two neighbors are a majority":  {5, []int{1, 80, 80, 80}, []int{80, 1, 80, 1}, true},
		"the leader has a LAN majority": {5, []int{1, 1, 80, 80}, []int{1, 1, 80, 80}, false},
	} {
		own, _ := toMajority(inMilliseconds(test.leader...), test.voters)
		distance, ok := toMajority(inMilliseconds(test.candidate...), test.voters)
		if got := ok && isClearlyCloser(distance, own); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
