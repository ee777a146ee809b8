package entities

import (
	"context"
	"fmt"
	"strings"

	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// warnAboutOffline tells the client which members have not applied a change because they are offline.
func warnAboutOffline(ctx context.Context, view *raftstore.View, row *state.Entity) {
	var names []string
	for _, m := range view.Members() {
		if part, ok := row.Members[m.ID]; ok && m.Offline && (part.Revision != row.Revision || part.Status == state.EntityPending) {
			names = append(names, m.Name)
		}
	}
	if len(names) > 0 {
		support.Warn(ctx, []string{fmt.Sprintf("The %s %+q is pending on offline members, which catch up when they return: %s",
			kindText(row.Kind), row.Name, strings.Join(names, ", "))})
	}
}
