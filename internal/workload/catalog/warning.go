package catalog

import (
	"context"
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller/warnings"
	"incusd/internal/state"
)

// maxNamed is the number of volumes or containers that a warning names.
const maxNamed = 8

// reportUnknown logs the unknown data on this host and updates the warnings about them: one for each pool, and one for
// containers. It reports whether it has examined everything and found nothing.
func (s *Service) reportUnknown(ctx context.Context) (clean bool) {
	unlock, err := s.reporting.LockContext(ctx, "")
	if err != nil {
		return false
	}
	defer unlock()
	view, err := s.read(ctx)
	if err != nil {
		return false
	}
	messages, unreadable := map[string]string{}, map[string]bool{} // by pool ID
	var all []*unknownVolume
	for _, pool := range s.localPools(view) {
		unknown, err := s.findUnknown(ctx, pool)
		if err != nil {
			unreadable[pool.ID] = true
		} else if len(unknown) > 0 {
			names := collect.Map(unknown, (*unknownVolume).label)
			messages[pool.ID] = warningText(fmt.Sprintf("Storage pool %q has volumes", pool.Name), names)
			all = append(all, unknown...)
		}
	}
	if ids, err := s.unknownContainers(ctx, all); err != nil {
		unreadable[""] = true
	} else if len(ids) > 0 {
		messages[""] = warningText("Containers are running", ids)
	}
	for id, message := range messages {
		if s.logged[id] != message {
			s.cfg.Log.Warn(message)
		}
	}
	s.logged = messages
	if s.syncWarnings(ctx, view, messages, unreadable) != nil {
		return false
	}
	return len(messages)+len(unreadable) == 0
}

// label names a volume as its user knows it.
func (u *unknownVolume) label() string {
	switch {
	case u.isReplica():
		return "a former replica"
	case u.isSnapshot() && u.record != nil:
		return "snapshot " + u.record.Name
	case u.isSnapshot():
	case !u.isRoot():
		return "volume " + u.volume.Project + "/" + u.volume.Name
	case u.record != nil:
		return "container " + u.record.Project + "/" + u.record.Name
	}
	return u.volume.Key()
}

func warningText(subject string, names []string) string {
	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if len(names) > maxNamed {
		list += fmt.Sprintf(" and %d more", len(names)-maxNamed)
	}
	return state.TruncateReason(fmt.Sprintf("%s that the database does not know (run incus admin recover on that server): %s", subject, list))
}

// syncWarnings makes this member's warnings match the messages. It keeps those about pools that could not be examined.
func (s *Service) syncWarnings(ctx context.Context, view *state.View, messages map[string]string, unreadable map[string]bool) error {
	observed := warnings.Observed{Type: state.WarnUnknownData, Member: s.cfg.Store.ID(), Undecided: unreadable}
	for pool, message := range messages {
		observed.Add(state.Problem{Entity: pool, Severity: api.WarningModerate, Message: message})
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return warnings.Sync(ctx, s.cfg.Env, view, observed)
}
