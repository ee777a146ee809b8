package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"incusd/internal/base/collect"
)

// maxNotices is how many texts of one key an operation shows.
const maxNotices = 20

type contextKey struct{}

// FromContext returns the operation whose work has ctx, or nil.
func FromContext(ctx context.Context) *Op {
	op, _ := ctx.Value(contextKey{}).(*Op)
	return op
}

// Notify adds a line to one key of the metadata, unless the key has it. Unlike progress, the line outlasts SetMetadata and the end of
// the operation, until retract is called. Notify does nothing if o is nil or has ended.
func (o *Op) Notify(key, text string) (retract func()) {
	o.editNotices(key, func(texts []string) []string {
		if slices.Contains(texts, text) {
			return texts
		}
		return append(texts, text)
	})
	return func() {
		o.editNotices(key, func(texts []string) []string {
			return slices.DeleteFunc(texts, func(other string) bool { return other == text })
		})
	}
}

func (o *Op) editNotices(key string, edit func([]string) []string) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.status.IsFinal() {
		collect.Put(&o.notices, key, edit(o.notices[key]))
		o.changed()
	}
}

// addNotices copies the notices into metadata. The caller must hold o.mu.
func (o *Op) addNotices(metadata map[string]any) {
	for key, texts := range o.notices {
		if len(texts) > maxNotices {
			texts = append(slices.Clone(texts[:maxNotices]), fmt.Sprintf("and %d more", len(texts)-maxNotices))
		}
		if len(texts) > 0 {
			metadata[key] = strings.Join(texts, "\n")
		}
	}
}
