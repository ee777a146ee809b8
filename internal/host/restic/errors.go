package restic

import "incusd/api"

// These are for errors.Is. They are the details of api errors, so they also survive a call to another member.
const (
	ErrNoRepository  api.Detail = "no_repository"
	ErrWrongPassword api.Detail = "wrong_repository_password"
	ErrLocked        api.Detail = "repository_locked"
	ErrDamaged       api.Detail = "repository_damaged"
)
