package main

import (
	"strings"
	"testing"
)

func TestAnEditedMemberListHasOnlyKnownKeys(t *testing.T) {
	if members, err := parseMembers("members: [{id: 1, name: a}]"); err != nil || len(members) != 1 || members[0].Name != "a" {
		t.Errorf("got %v, %v", members, err)
	}
	for text, want := range map[string]string{
		"member: []":                          `unknown key "member"`,
		"members: [{adress: a}]":              `unknown key "adress"`,
		strings.Repeat("members: []\n", 2000): `line 2: mapping key "members" already defined at line 1`,
	} {
		if _, err := parseMembers(text); err == nil || err.Error() != want {
			t.Errorf("got %.300v, want %s", err, want)
		}
	}
}
