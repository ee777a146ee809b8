package api

import (
	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/shared/recoverykit"
	"incusd/internal/state"
)

const pathKit = pathRepository + "/kit"

// kitGet sends the recovery kit of a repository: GET /1.0/backup-repositories/NAME/kit.
func (s *Server) kitGet(c *call, _ *raftstore.View, r *state.BackupRepository) (reply, error) {
	text, err := recoverykit.Format(r.Name, r.Connection)
	if err != nil {
		return reply{}, err
	}
	return s.textAttachment(c, r.Name+"-kit.txt", inMemory(text)), nil
}

// kitPost checks and confirms a stored recovery kit: POST /1.0/backup-repositories/NAME/kit.
func (s *Server) kitPost(c *call, _ *raftstore.View, r *state.BackupRepository, post api.RecoveryKitPost) (reply, error) {
	return empty, s.cfg.Backups.ConfirmKit(c.Context(), r.Name, post.Kit, c.caller.requestor())
}
