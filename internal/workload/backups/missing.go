package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/placement"
)

// This file gathers what planMissing decides on. The client executes the plan, with one restore request per item.

// A MissingRequest asks what a cluster lacks.
type MissingRequest struct {
	// AllProjects stands for those of the caller, in place of the request's project.
	AllProjects bool
	// Repository is empty for all.
	Repository string
	// Target is the name of the member for everything that has none; empty to spread that over the members.
	Target string
}

// PlanMissing says which instances and custom volumes the cluster lacks, and how to restore them. It changes nothing. It blocks while
// it lists the repositories and asks the members for their capacity, and fails if it can list no repository.
func (s *Service) PlanMissing(ctx context.Context, view *raftstore.View, c Caller, req MissingRequest) (*api.MissingPlan, error) {
	if err := checkMissingRequest(view.View, c, req); err != nil {
		return nil, err
	}
	inv := &inventory{
		settled: map[string]bool{}, history: readHistory(view.View),
		members:       collect.Map(view.Members(), func(m *state.Member) string { return m.Name }),
		volumeProject: func(project string) string { return view.Owner(project, state.ProjectFeatureVolumes) },
		covers: func(project string, isVolume bool) bool {
			own := c.Project
			if isVolume {
				own = view.Owner(own, state.ProjectFeatureVolumes)
			}
			return (req.AllProjects || project == own) && (!c.Restricted || c.MayUse(project) == nil)
		},
	}
	if err := s.addBackups(ctx, view.View, inv, c, req.Repository); err != nil {
		return nil, err
	}
	s.addRecords(ctx, view, inv)
	addLosses(view.View, inv)
	planner := s.cfg.Placement.NewPlanner(view.View)
	plan := planMissing(inv, func(a placement.Arrival) (string, error) {
		if !view.Cluster().Enabled || c.Restricted && !view.AllowsTarget(a.Project) {
			return "", nil
		}
		if m, ok := view.MemberByName(req.Target); ok && a.Member == "" {
			a.Member = m.ID
		}
		m, err := planner.PlaceArrival(ctx, a)
		if err != nil {
			return "", err
		}
		return m.Name, nil
	})
	return plan, ctx.Err()
}

func checkMissingRequest(view *state.View, c Caller, req MissingRequest) error {
	if !req.AllProjects {
		if err := c.permit(view, c.Project); err != nil {
			return err
		}
	}
	if req.Target == "" {
		return nil
	}
	if c.Restricted && !view.AllowsTarget(c.Project) {
		return api.Errorf(api.NotAuthorized, "This project doesn't allow cluster member targeting").WithHint("omit the target")
	}
	_, err := placement.Named(view, c.Project, req.Target)
	return err
}

// addBackups lists one repository, or all if name is empty.
func (s *Service) addBackups(ctx context.Context, view *state.View, inv *inventory, c Caller, name string) error {
	repositories := view.BackupRepositories()
	if name != "" {
		r, err := view.BackupRepository(name)
		if err != nil {
			return err
		}
		repositories = []*state.BackupRepository{r}
	}
	if len(repositories) == 0 {
		return api.Errorf(api.NotFound, "There is no backup repository").WithHint("an administrator adds one with incus backup repo add")
	}
	for _, r := range repositories {
		backups, err := s.List(ctx, view, r, c, true)
		if err != nil && len(inv.unreadable) == len(repositories)-1 {
			return err
		}
		if err != nil {
			cause := err.Error()
			if c.Restricted { // the message has the repository's URL
				cause = api.RepositoryFailed.Error()
			}
			collect.Put(&inv.unreadable, r.Name, cause)
			continue
		}
		for _, b := range backups {
			if b.hasSubject() {
				tag := view.ProjectBackupTag(b.Project)
				inv.backups = append(inv.backups, knownBackup{
					OffsiteBackup: b.OffsiteBackup, isAfterState: isAfterState(view, b), projectTag: b.projectTag,
					hasProject: tag == b.projectTag, hasOtherProject: tag != b.projectTag && tag != "",
				})
			}
		}
	}
	slices.SortStableFunc(inv.backups, func(a, b knownBackup) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return nil
}

// isAfterState reports whether a backup was taken by the cluster that this one was restored from, after the backup of its state.
func isAfterState(view *state.View, b *Backup) bool {
	from := b.repository.RestoredFrom // it is set while the repository is paused, and this cluster has written nothing
	return !from.IsZero() && b.CreatedAt.After(from) || view.Cluster().Gap.Contains(b.CreatedAt)
}

// addRecords adds the instances and volumes that have rows.
func (s *Service) addRecords(ctx context.Context, view *raftstore.View, inv *inventory) {
	hosts, silent := view.Hosts(), map[string]bool{}
	for n, responds := range wait.All(hosts, func(m *state.Member) bool { return !m.Offline && s.cfg.Placement.Responds(ctx, m) }) {
		silent[hosts[n].ID] = !responds
	}
	subjects, schedules := Subjects(view.View), SchedulesOf(view.View)
	slices.SortFunc(subjects, func(a, b state.Subject) int { // volumes of one name would be in the order of their IDs
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Pool, b.Pool),
			cmp.Compare(view.MemberName(a.MemberID), view.MemberName(b.MemberID)))
	})
	for _, p := range subjects {
		status := s.status(schedules, p, true)
		x := &subject{
			MissingItem: api.MissingItem{Project: p.Project, BackupSubject: status.BackupSubject, Location: view.MemberName(p.MemberID)},
			origins:     status.Origins, repository: status.Repository, pool: p.Pool, instance: p.Instance, lastBackup: status.LastBackupAt,
			restoredAt: view.RestoredAt(p.ID),
		}
		if p.Instance != nil {
			x.volumes = slices.Sorted(maps.Values(mountedVolumes(view.View, p.Instance)))
		}
		m, isMember := view.Member(p.MemberID)
		if isMember {
			x.member = m.ID
		}
		pool, _ := view.Pool(p.Pool)
		switch {
		case isMember && m.Offline:
			x.Cause = api.MissingUnavailable
			x.refuse(offlineHint(m.Name), "is on the offline member %s", m.Name)
		case isMember && silent[m.ID]:
			x.Cause = api.MissingUnavailable
			x.refuse("repeat the command when incus cluster list shows that member as offline, or when it responds",
				"is on the member %s, which does not respond", m.Name)
		case status.LacksData:
			x.Cause = api.MissingNoData
		case status.DataUnknown:
			x.Cause = api.MissingUndecided
			x.refuse("incus storage list shows whether its pool is ready", "is not restored, because the server has not yet looked for its data")
		case pool != nil && pool.Members[p.MemberID].PoolCondition().IsUnavailable():
			x.Cause = api.MissingUnavailable
			x.refuse("see incus cluster doctor", "is in the storage pool %s, which is unavailable", p.Pool)
		}
		inv.subjects = append(inv.subjects, x)
	}
}

// addLosses adds the instances and volumes whose rows were dropped with their members.
func addLosses(view *state.View, inv *inventory) {
	for _, l := range view.Losses() {
		if l.Settled {
			maps.Copy(inv.settled, collect.Set(append([]string{l.ID}, l.Origins...)))
			continue
		}
		x := &subject{
			MissingItem: api.MissingItem{Project: l.Project, Cause: api.MissingLost, Location: l.MemberName},
			origins:     l.Origins, repository: l.Repository, pool: l.Pool, lastBackup: l.LastBackup, restoredAt: l.RestoredAt,
			needs: deletedPrerequisite(view, l),
		}
		x.BackupSubject = api.BackupSubject{SubjectID: l.ID, Name: l.Name, Pool: l.Pool}
		if i := l.Instance; i != nil {
			x.Pool, x.volumes = "", i.Volumes
			x.instance = &state.Instance{
				Project: l.Project, Name: l.Name, Architecture: i.Architecture, Profiles: i.Profiles, Config: i.Config, Running: i.Running,
			}
		}
		inv.subjects = append(inv.subjects, x)
	}
	for _, p := range view.Projects() {
		guess := &state.Instance{Project: p.Name, Profiles: []string{api.DefaultProfile}}
		collect.Put(&inv.defaultPools, p.Name, view.RootPoolOf(guess))
	}
}

// deletedPrerequisite returns the value of subject.needs. An instance does not need its pool, because it falls back to another one.
func deletedPrerequisite(view *state.View, l *state.Loss) string {
	if l.Instance == nil {
		if view.PoolDriver(l.Pool) == "" {
			return "storage pool " + l.Pool
		}
		return ""
	}
	for _, name := range l.Instance.Profiles {
		if _, ok := view.Profile(view.Owner(l.Project, state.ProjectFeatureProfiles), name); !ok {
			return "profile " + name
		}
	}
	return ""
}

// Dismiss gives up a lost instance or volume. It fails with api.Conflict if the subject has a row.
func (s *Service) Dismiss(ctx context.Context, id string, by *api.EventRequestor) error {
	return s.cfg.Propose(ctx, state.KindLossDismiss, state.LossDismiss{ID: id}, by)
}

// describeSubject names an instance or a volume in a sentence. The default project is left out.
func describeSubject(project string, s api.BackupSubject) string {
	text := "instance " + s.Name
	if s.Pool != "" {
		text = fmt.Sprintf("volume %s/%s", s.Pool, s.Name)
	}
	if cmp.Or(project, api.DefaultProject) != api.DefaultProject {
		text += " in project " + project
	}
	return text
}

// argumentOf returns the arguments by which "incus backup" knows an instance or a volume.
func argumentOf(project string, s api.BackupSubject) string {
	if s.Pool != "" {
		return fmt.Sprintf("--volume %s/%s%s", s.Pool, s.Name, api.ProjectFlag(project))
	}
	return s.Name + api.ProjectFlag(project)
}
