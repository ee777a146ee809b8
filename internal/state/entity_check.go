package state

import (
	"encoding/json"
	"maps"
	"slices"
	"unicode/utf8"

	"incusd/api"
)

// checkEntity validates a new row, and enforces the limit on the number of rows.
func (tx *readTx) checkEntity(e *Entity) error {
	if err := checkKey("entity ID", e.ID); err != nil {
		return err
	}
	if _, ok := entityTable.get(tx.Txn, primary, e.ID); ok {
		return api.Errorf(api.Conflict, "There is an entity %s already", e.ID)
	}
	if e.Kind != EntityPool && e.Kind != EntityNetwork && e.Kind != EntityVolume {
		return badRequest("%.80q is no kind of entity", e.Kind)
	}
	if err := api.ValidateName(e.Name); err != nil {
		return api.Errorf(api.NameInvalid, "Invalid %s name: %v", e.kindName(), err)
	}
	if e.Type == "" || len(e.Type) > maxKeyText {
		return badRequest("a %s needs a type of at most %d bytes", e.kindName(), maxKeyText)
	}
	if e.Kind != EntityPool {
		if err := tx.checkOwner(e); err != nil {
			return err
		}
	}
	switch {
	case e.Kind == EntityVolume && tx.counts.volumes >= MaxVolumes:
		return tx.addHint(api.Errorf(api.TooMany, "There are %d storage volumes, which is the limit", MaxVolumes),
			"delete unused ones: incus storage volume delete POOL VOLUME")
	case e.Kind != EntityVolume && tx.counts.entities >= MaxEntities:
		return tx.addHint(api.Errorf(api.TooMany, "There are %d storage pools and networks, which is the limit", MaxEntities),
			"delete unused ones: incus storage delete POOL, incus network delete NETWORK")
	}
	return nil
}

// checkOwn rejects member-specific keys that no schema would allow, or that are too long together.
func checkOwn(config map[string]string) error {
	if err := checkConfig(config); err != nil {
		return err
	}
	if n := textSize(config); n > MaxPartConfig {
		return tooLong("The keys of one member", n, MaxPartConfig)
	}
	return nil
}

// checkGlobal rejects a description and cluster-wide keys that are too long together.
func checkGlobal(description string, config map[string]string) error {
	if err := checkEntityConfig(description, config); err != nil {
		return err
	}
	if n := len(description) + textSize(config); n > MaxEntityConfig {
		return tooLong("The description and the configuration", n, MaxEntityConfig)
	}
	return nil
}

func tooLong(what string, n, limit int) error {
	return api.Errorf(api.ConfigInvalid, "%s have %d bytes, the limit is %d", what, n, limit).WithHint("shorten the longest values")
}

// textSize returns the length of all keys and values, in bytes.
func textSize(config map[string]string) int {
	n := 0
	for _, key := range slices.Sorted(maps.Keys(config)) {
		n += len(key) + len(config[key])
	}
	return n
}

// TruncateReason truncates a failure message to the length that a row can hold.
func TruncateReason(text string) string { return truncate(text, MaxReason) }

// truncate shortens a string that has more than limit bytes.
func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	const more = "…"
	end := limit - len(more)
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + more
}

// putEntity stores a row that may have grown. It rejects a row that is too large.
func (tx *transaction) putEntity(e *Entity) error {
	if n := e.size(); n > MaxEntityRow {
		return api.Errorf(api.ConfigInvalid, "The %s %q would have %d bytes with the keys of all members, the limit is %d",
			e.kindName(), e.Name, n, MaxEntityRow).WithHint("shorten the longest values")
	}
	entityTable.put(tx, e)
	return nil
}

// size returns the size of the row in a snapshot, in bytes.
func (e *Entity) size() int {
	data, err := json.Marshal(e)
	must(err)
	return len(data)
}

func checkEntityConfig(description string, configs ...map[string]string) error {
	if len(description) > MaxConfigValue {
		return api.Errorf(api.TooLarge, "The description has %d bytes, the limit is %d", len(description), MaxConfigValue)
	}
	for _, config := range configs {
		if err := checkConfig(config); err != nil {
			return err
		}
	}
	return nil
}

// stepError returns a rejection that the protocol answers with status 500, such as those of the two steps of a
// creation.
func stepError(reason api.Reason, format string, args ...any) *api.Error {
	return api.Errorf(reason, format, args...).WithCode(500)
}

// otherType returns the rejection of a step whose driver or type differs from that of the row.
func otherType(e *Entity) error {
	return stepError(api.Conflict, "%s already exists with a different %s", e.kindTitle(), e.typeLabel())
}
