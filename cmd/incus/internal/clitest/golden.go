package clitest

import (
	"embed"
	"encoding/json"
	"testing"
)

// testdata is embedded so that the tests of every package can read it.
//
//go:embed testdata
var testdata embed.FS

// Golden returns the content of a file in testdata.
func Golden(t *testing.T, name string) string {
	t.Helper()
	data, err := testdata.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// LoadJSON decodes a file in testdata.
func LoadJSON[T any](t *testing.T, name string) T {
	t.Helper()
	var object T
	if err := json.Unmarshal([]byte(Golden(t, name)), &object); err != nil {
		t.Fatal(err)
	}
	return object
}
