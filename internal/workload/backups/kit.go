package backups

import (
	"context"
	"maps"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/shared/recoverykit"
	"incusd/internal/state"
)

// ConfirmKit records that the recovery kit is stored outside the cluster. text is the stored copy, which must have the
// repository's current URL, password and credentials.
func (s *Service) ConfirmKit(ctx context.Context, name, text string, by *api.EventRequestor) error {
	return controller.Repeat(func() error {
		view, r, err := s.find(ctx, name)
		if err != nil {
			return err
		}
		if fault := faultOfKit(text, r.Connection); fault != "" {
			return api.Errorf(api.BadRequest, "This is not the recovery kit of %q: %s", r.Name, fault).
				WithHint("store the current kit, and confirm that one: incus backup repo kit %s kit.txt", r.Name)
		}
		body := state.BackupRepositoryUpdate{ConfirmKit: true}
		if view.Has(state.FeatureDefaultBackups) {
			body.ExpectConnection = r.ConnectionHash()
		}
		return controller.MarkStale(s.update(ctx, r, body, by))
	})
}

// faultOfKit says why a text is not the kit of a connection, without a value of either. It returns "" if it is.
func faultOfKit(text string, want api.BackupConnection) string {
	if len(text) > recoverykit.MaxSize {
		return "the file is too large"
	}
	switch got, err := recoverykit.Parse([]byte(text)); {
	case err != nil:
		return err.Error()
	case got.Password != want.Password:
		return "it does not have the repository's password"
	case got.URL != want.URL:
		return "it does not have the repository's URL"
	case !maps.Equal(got.Environment, state.WithoutEmpty(want.Environment)):
		return "it does not have the current credentials of the storage server"
	}
	return ""
}
