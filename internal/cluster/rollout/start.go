package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/config/schedule"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// errNothingToDo is the refusal of a plan without members.
var errNothingToDo = api.Errorf(api.BadRequest, "No member needs this rollout").WithHint("nothing to do")

// Start plans a rollout, and starts it unless the plan has a refusal. It blocks like Plan.
func (s *Service) Start(ctx context.Context, post api.RolloutPost, by *api.EventRequestor) error {
	p, err := s.plan(ctx, post)
	if err != nil {
		return err
	}
	return s.begin(ctx, p, by)
}

func (s *Service) begin(ctx context.Context, p *planner, by *api.EventRequestor) (err error) {
	if len(p.plan.Members) == 0 {
		return errNothingToDo
	}
	if err := p.plan.Refusal(p.start.AllowOutage); err != nil {
		return err
	}
	if p.start.Action == api.RolloutUpgrade {
		p.start.Source = s.cfg.Store.ID()
		if p.start.Backup, err = s.backUp(ctx, p.plan.Version); err != nil {
			return fmt.Errorf("back up the cluster state: %w", err)
		}
	}
	return s.cfg.ProposeWithin(ctx, storeTimeout, state.KindRolloutStart, p.start, by)
}

// backUp stores a backup of the cluster state before the upgrade to a version, and returns its path.
func (s *Service) backUp(ctx context.Context, version string) (path string, err error) {
	if path, err = filepath.Abs(filepath.Join(s.cfg.Dir, "before-"+version+".backup")); err != nil {
		return "", err
	}
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return "", err
	}
	var backup bytes.Buffer
	if err := s.cfg.Backup(ctx, &backup); err != nil {
		return "", err
	}
	if err := durable.WriteFile(path, backup.Bytes(), 0o600); err != nil {
		return "", err
	}
	return path, durable.Sync(filepath.Dir(s.cfg.Dir))
}

const (
	// scheduleSlack is how late a scheduled reboot may start. A later time counts as missed, as after a jump of the clock.
	scheduleSlack = 2 * time.Minute
	// planTimeout limits the planning of a scheduled reboot.
	planTimeout = 5 * time.Minute
)

// followSchedule starts a reboot at each time of state.RebootSchedule at which this member leads.
func (s *Service) followSchedule(ctx context.Context) {
	var text string
	var last time.Time
	loop := controller.Loop{Watch: controller.Settings, Failure: "cannot start the scheduled reboot"}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		now := s.cfg.Now()
		if current := pass.View.ConfigOf(state.RebootSchedule)[state.RebootSchedule]; current != text {
			text, last = current, now
		}
		if text == "" {
			return nil
		}
		pass.RepeatNextMinute(now)
		parsed, _ := schedule.ParseSchedule(text, pass.View.Cluster().ID) // it was validated, and an invalid one is never due
		if earliest := now.Add(-scheduleSlack); last.Before(earliest) {
			last = earliest
		}
		if !parsed.Due(last, now) {
			return nil
		}
		last = now
		return s.rebootIfNeeded(ctx)
	})
}

// rebootIfNeeded starts a scheduled reboot, or records why it is refused. It leaves an active rollout alone.
func (s *Service) rebootIfNeeded(ctx context.Context) error {
	last, hasRollout := s.cfg.Store.Local().Rollout()
	if hasRollout && last.IsActive() {
		return nil
	}
	planning, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	p, err := s.plan(planning, api.RolloutPost{Action: api.RolloutReboot, IfNeeded: true})
	if err == nil {
		p.start.Scheduled = true
		err = s.begin(planning, p, nil)
	}
	switch {
	case errors.Is(err, errNothingToDo) && hasRollout && last.Status == api.RolloutRefused: // that resolves its warning
		dismissal := state.RolloutControl{Action: api.RolloutCancel, ID: last.ID}
		return s.cfg.ProposeWithin(ctx, storeTimeout, state.KindRolloutControl, dismissal, nil)
	case err == nil, errors.Is(err, errNothingToDo):
		return nil
	}
	refusal := state.RolloutStart{
		RolloutOrder: state.RolloutOrder{ID: uuid.NewString(), Action: api.RolloutReboot, Scheduled: true},
		Refusal:      "The scheduled reboot has not started. " + err.Error(),
		Hint:         "see incus cluster reboot --if-needed --dry-run, or dismiss this with incus cluster rollout cancel",
	}
	return s.cfg.ProposeWithin(ctx, storeTimeout, state.KindRolloutStart, refusal, nil)
}
