package state

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// setting is one key of the cluster-wide configuration.
type setting struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

var configTable = &table[setting]{
	name:    "config",
	topic:   topicOther,
	indexes: []index[setting]{{name: primary, key: func(s *setting) string { return s.Key }}},
	limit:   MaxConfigKeys,
	count:   func(c *counts, s *setting, n int) { c.configSize += n * (len(s.Key) + len(s.Value)) },
	derive: func(tx *transaction, s *setting, _ int) {
		if !strings.HasPrefix(s.Key, "user.") {
			tx.topics |= topicSettings
		}
	},
}

// configHash is the SHA-256 of all keys and values, in hex.
func configHash(txn *memdb.Txn) string {
	h := sha256.New()
	var b []byte
	for _, s := range configTable.list(txn, primary) {
		b = appendText(appendText(b[:0], s.Key), s.Value)
		h.Write(b)
	}
	return hex.EncodeToString(h.Sum(nil))
}

// appendText appends s with a length prefix, so that different sequences of strings never encode to the same bytes.
func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

const KindConfigSet = "config.set"

var configCommands = []command{declare(KindConfigSet, applyConfigSet, requireAdmin)}

// ConfigSet is the body of "config.set".
type ConfigSet struct {
	// Set gives new values; an empty one unsets the key.
	Set map[string]string `json:"set"`
	// Replace unsets every key that is not in Set.
	Replace bool `json:"replace,omitempty"`
	// Expect, if not empty, is View.ConfigHash as the proposer saw it. The command is rejected with PreconditionFail
	// if that has changed.
	Expect string `json:"expect,omitempty"`
}

func applyConfigSet(tx *transaction, b *ConfigSet) (any, error) {
	if b.Expect != "" && b.Expect != configHash(tx.Txn) {
		return nil, refuse(api.PreconditionFail)
	}
	if err := checkConfig(b.Set); err != nil {
		return nil, err
	}
	before, hadMesh, access := tx.counts.configSize, tx.view().HasMesh(), tx.view().AccessKeys()
	changed := b.Replace && tx.keepSettings(b.Set)
	for _, key := range slices.Sorted(maps.Keys(b.Set)) {
		if tx.setSetting(key, b.Set[key]) {
			changed = true
		}
	}
	if configTable.isOverfull(tx.counts) {
		return nil, api.Errorf(api.TooLarge, "the configuration would have %d keys, the limit is %d",
			configTable.size(tx.counts), MaxConfigKeys)
	}
	// Former versions had no such limit. A configuration that is larger already can still be changed, as long as it
	// does not grow.
	if size := tx.counts.configSize; size > MaxConfigSize && size > before && tx.has(featureConfigSizeLimit) {
		return nil, api.Errorf(api.TooLarge, "The configuration would have %d bytes, the limit is %d", size, MaxConfigSize).
			WithHint("unset or shorten large values; see incus config show")
	}
	if tx.view().HasMesh() != hadMesh {
		if err := tx.checkMeshKept(); err != nil {
			return nil, err
		}
		if err := tx.switchMesh(); err != nil {
			return nil, err
		}
	}
	if len(access.RevokedBy(tx.view().AccessKeys())) > 0 {
		tx.countRevocation(true)
	}
	if changed {
		tx.recordLongestTimeout()
		tx.emit("config-updated", "/1.0", nil)
	}
	return nil, nil
}

// keepSettings drops the settings whose key is not in keep, and reports whether there were any.
func (tx *transaction) keepSettings(keep map[string]string) (changed bool) {
	for _, s := range configTable.list(tx.Txn, primary) {
		if _, ok := keep[s.Key]; !ok {
			configTable.drop(tx, s)
			changed = true
		}
	}
	return changed
}

// setSetting gives key a value, or unsets it if value is empty. It reports whether anything changed.
func (tx *transaction) setSetting(key, value string) (changed bool) {
	old, ok := configTable.get(tx.Txn, primary, key)
	switch {
	case value == "" && ok:
		configTable.drop(tx, old)
		return true
	case value == "" || ok && old.Value == value:
		return false
	}
	configTable.put(tx, &setting{Key: key, Value: value})
	return true
}

// checkConfig rejects keys and values that no schema would allow. Package config has already checked what each key
// means.
func checkConfig(set map[string]string) error {
	if len(set) > MaxConfigKeys {
		return api.Errorf(api.TooLarge, "there are %d keys, the limit is %d", len(set), MaxConfigKeys)
	}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if key == "" || len(key) > maxKeyText || !utf8.ValidString(key) || strings.ContainsFunc(key, unicode.IsControl) {
			return api.Errorf(api.ConfigInvalid, "Invalid configuration key %.80q", key)
		}
		if n := len(set[key]); n > MaxConfigValue {
			return api.Errorf(api.TooLarge, "The value of %q has %d bytes, the limit is %d", key, n, MaxConfigValue)
		}
	}
	return nil
}
