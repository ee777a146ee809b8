package state

import "testing"

func TestEmptyAndOmittedValuesMatchTheSameHashes(t *testing.T) {
	type row interface {
		Hash() string
		hasHash(string) bool
	}
	for _, rows := range [][3]row{
		{&Instance{}, &Instance{Devices: map[string]map[string]string{}}, &Instance{Devices: map[string]map[string]string{"d": nil}}},
		{&Image{}, &Image{Profiles: []string{}}, &Image{Profiles: []string{"p"}}},
		{&BackupRepository{}, &BackupRepository{Config: map[string]string{}}, &BackupRepository{Config: map[string]string{"k": "v"}}},
	} {
		omitted, empty, other := rows[0], rows[1], rows[2]
		if !omitted.hasHash(empty.Hash()) || !empty.hasHash(omitted.Hash()) || empty.hasHash(other.Hash()) || other.hasHash(empty.Hash()) {
			t.Errorf("%T", omitted)
		}
	}
}
