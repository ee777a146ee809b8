package instancestest

import (
	"encoding/json"
	"maps"
)

// PowerRecords and SetPowerRecord fake localstore.Store.
func (m *Host) PowerRecords() (map[string]json.RawMessage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.records), nil
}

func (m *Host) SetPowerRecord(id string, record json.RawMessage) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.records == nil {
		m.records = map[string]json.RawMessage{}
	}
	m.records[id] = record
	if record == nil {
		delete(m.records, id)
	}
	return nil
}
