package state

import (
	"regexp"
	"slices"

	"incusd/api"
)

// Before featureReasonOnly, the request table retains the text of a rejection. The recorded logs of those formats must replay to
// their snapshots, so the texts that occur in them are retained as they were released. Any other text may change.

// releasedTexts turn a current message or hint into the released one.
var releasedTexts = []struct {
	current  *regexp.Regexp
	released string
}{
	{regexp.MustCompile(`^The certificate already belongs to member (.*)$`), "The certificate belongs to member $1 already"},
	{regexp.MustCompile(`^The object no longer exists$`), "The object is gone"},
	{regexp.MustCompile(`^new members are added to this group$`), "every cluster has it: new members are put in it"},
	{regexp.MustCompile(`^join again; every join generates`), "join again; every join takes"},
	{regexp.MustCompile(`^see incus warning list --all$`), "$0 for those that there are"},
	{regexp.MustCompile(`^stop that server and wait`), "stop that server for good and wait"},
	{regexp.MustCompile(`^remove its members first:`), "take its members out first:"},
	{
		regexp.MustCompile(`^first run the same command with --target MEMBER for each member$`),
		"say first what is each member's own: the same command with --target MEMBER, once for each member of the cluster",
	},
}

// asReleased returns a result as the formats before featureReasonOnly retain it.
func asReleased(res Result) Result {
	if res.Err == nil {
		return res
	}
	res.Err = new(*res.Err)
	for _, text := range releasedTexts {
		res.Err.Message = text.current.ReplaceAllString(res.Err.Message, text.released)
		res.Err.Hint = text.current.ReplaceAllString(res.Err.Hint, text.released)
	}
	return res
}

// evictWordedRejections evicts all requests up to the last one that retains a text. A member that has replayed it may have another
// text than one that has read it from a snapshot, and their digests must agree.
func (tx *transaction) evictWordedRejections() {
	for n, r := range slices.Backward(tx.logs.requests.all) {
		if r.Result.Err != nil {
			for range n + 1 {
				tx.evictOldestRequest()
			}
			return
		}
	}
}

// reworded returns current, or released in the replay of a log from before featureIncusMessages.
func (tx *readTx) reworded(released, current string) string {
	if tx.has(featureIncusMessages) {
		return current
	}
	return released
}

// entityExists rejects a name that another entity of e's kind has.
func (tx *readTx) entityExists(e *Entity, name string) error {
	if e.Kind == EntityVolume && tx.has(featureIncusMessages) {
		return api.Errorf(api.Conflict, "Volume by that name already exists: %s", name)
	}
	return api.Errorf(api.Conflict, "%s %q already exists", e.kindTitle(), name)
}
