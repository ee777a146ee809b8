package api

import "log/slog"

// RecoveryKitPost is the body of POST /1.0/backup-repositories/NAME/kit. It confirms that the kit is stored outside the cluster.
type RecoveryKitPost struct {
	// Kit is the text of the stored copy.
	Kit string `json:"kit"`
}

func (RecoveryKitPost) String() string { return "[redacted]" }

// LogValue implements slog.LogValuer.
func (p RecoveryKitPost) LogValue() slog.Value { return slog.StringValue(p.String()) }
