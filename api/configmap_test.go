package api

import (
	"encoding/json"
	"maps"
	"testing"
)

func TestScalarsBecomeTheTextsOfIncus(t *testing.T) {
	var got ConfigMap
	given := `{"a": true, "b": 15, "c": 1.5, "d": 1e3, "e": 1e21, "f": 0.0000001, "g": null, "h": "01", "i": -9007199254740993}`
	if err := json.Unmarshal([]byte(given), &got); err != nil {
		t.Fatal(err)
	}
	want := ConfigMap{"a": "true", "b": "15", "c": "1.5", "d": "1000", "e": "1e+21", "f": "1e-07", "g": "", "h": "01", "i": "-9007199254740993"}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if err := json.Unmarshal([]byte(`{"a": ["x"]}`), &got); err == nil {
		t.Error("a list is taken for a text")
	}
}
