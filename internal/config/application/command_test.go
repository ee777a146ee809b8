package application

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

func TestCommandKeepsTheEntryScript(t *testing.T) {
	for _, tt := range []struct {
		index            *int
		entrypoint, want string
	}{
		{new(1), "entry.sh serve", "entry.sh -c 'a b'"},
		{new(1), "", "entry.sh -c 'a b'"},
		{new(0), "", "-c 'a b'"},
		{new(1), "env other", "env other -c 'a b'"},
		{nil, "other", "other -c 'a b'"},
		{nil, "entry.sh serve", `Invalid value for configuration key "oci.command": the image does not record`},
	} {
		image := Config{Args: []string{"entry.sh", "serve"}, CommandIndex: tt.index}
		c, err := image.Override(map[string]string{EntrypointKey: tt.entrypoint, api.ApplicationCommandKey: `-c "a b"`})
		got := textfmt.ShellWords(c.Args...)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) {
			t.Errorf("%q: got %s, want %s", tt.entrypoint, got, tt.want)
		}
	}
	if _, err := Parse([]byte(`{"annotations": {"incusd.commandIndex": "1"}}`)); err == nil {
		t.Error("an index beyond the arguments is accepted")
	}
}
