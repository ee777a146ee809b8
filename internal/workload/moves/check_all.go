package moves

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

const (
	// batchSize is the number of moves in one call of CheckAllEndpoint.
	batchSize = 100
	// batchTime keeps that call within callTimeout on a target with slow storage tools, which would otherwise count as offline.
	batchTime = callTimeout / 6
)

// A Verdict has the results of Check.
type Verdict struct {
	Needed map[string]int64
	Err    error
}

// A TargetVerdict has the results of CheckTarget.
type TargetVerdict struct {
	Free Capacity   `json:"free,omitempty"`
	Err  *api.Error `json:"error,omitempty"`
}

// CheckAll is Check for several moves to one other member, with one call for many. The verdicts are by subject.
func (s *Service) CheckAll(ctx context.Context, begins []state.MoveBegin) map[string]Verdict {
	verdicts := map[string]Verdict{}
	for len(begins) > 0 {
		batch := begins[:min(len(begins), batchSize)]
		checked, err := s.checkBatch(ctx, batch, verdicts)
		if err == nil {
			begins = begins[checked:]
			continue
		}
		for _, begin := range batch {
			v := Verdict{Err: err}
			if ctx.Err() == nil && !errors.Is(err, api.MemberOffline) { // the body of the batch may be too large
				v.Needed, v.Err = s.Check(ctx, begin)
			}
			verdicts[begin.Subject] = v
		}
		begins = begins[len(batch):]
	}
	return verdicts
}

// checkBatch adds the verdicts of the first moves, and returns their number, which is positive unless it fails.
func (s *Service) checkBatch(ctx context.Context, begins []state.MoveBegin, verdicts map[string]Verdict) (checked int, err error) {
	c, err := s.newChecker(ctx)
	if err != nil {
		return 0, err
	}
	var answers []TargetVerdict
	err = s.withMember(ctx, begins[0].Target, func(ctx context.Context, target *state.Member) (err error) {
		answers, err = CheckAllEndpoint.Call(ctx, s.cfg.Peer, target, begins)
		return err
	})
	switch {
	case err != nil:
		return 0, err
	case len(answers) == 0 || len(answers) > len(begins):
		return 0, fmt.Errorf("the target has %d answers for %d moves", len(answers), len(begins))
	}
	for n, answer := range answers {
		var v Verdict
		switch m, err := c.checkSource(begins[n]); {
		case err != nil:
			v.Err = err
		case answer.Err != nil:
			v.Err = answer.Err
		default:
			v.Needed, v.Err = c.checkSpace(ctx, m, answer.Free)
		}
		verdicts[begins[n].Subject] = v
	}
	return len(answers), nil
}

// CheckTargetAll is CheckTarget for several moves, each as if it were the only one. After batchTime it omits the remaining ones.
func (s *Service) CheckTargetAll(ctx context.Context, begins []state.MoveBegin) (verdicts []TargetVerdict, err error) {
	started := time.Now()
	c, err := s.newChecker(ctx)
	if err != nil {
		return nil, err
	}
	for _, begin := range begins {
		var v TargetVerdict
		if v.Free, err = c.checkTarget(ctx, begin); err != nil {
			v.Err = api.AsError(err)
		}
		verdicts = append(verdicts, v)
		if ctx.Err() != nil || time.Since(started) > batchTime {
			break
		}
	}
	return verdicts, ctx.Err()
}
