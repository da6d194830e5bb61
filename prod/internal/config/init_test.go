package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestApplyFileOutlivesInitVariable(t *testing.T) {
	loaded, err := Load(Sources{Env: []string{"GRANARY_INIT_APPLY_FILE=/init.toml"}})
	if err != nil || loaded.Init.Requested || loaded.Init.ApplyFile != "/init.toml" {
		t.Errorf("got %+v, %v", loaded.Init, err)
	}
}

func TestInitVariables(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"secret": "from a file\r\n", "empty": "\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	const on = "GRANARY_INIT=single-node"
	const text, file = "GRANARY_INIT_SECRET=from a variable", "GRANARY_INIT_SECRET_FILE="
	for _, tt := range []struct {
		env     []string
		want    string
		wantErr string
	}{
		{env: []string{on, text}, want: "from a variable"},
		{env: []string{on, "GRANARY_INIT_SECRET=", file + dir + "/secret"}, want: "from a file"},
		{env: []string{"GRANARY_INIT=", text}, want: "from a variable"},
		{env: []string{"GRANARY_INIT=true"}, wantErr: "must be single-node"},
		{env: []string{on, "GRANARY_INIT_ENABLE_OBJECT_LOCK=maybe"}, wantErr: "must be true or false"},
		{
			env:  []string{on, text, "GRANARY_INIT_ENABLE_OBJECT_LOCK=true", "GRANARY_INIT_APPLY_FILE=/missing"},
			want: "from a variable",
		},
		{env: []string{on, text, file + dir + "/secret"}, wantErr: "choose one"},
		{env: []string{on, file + dir + "/empty"}, wantErr: "is empty"},
		{env: []string{on, file + dir + "/missing"}, wantErr: "GRANARY_INIT_SECRET_FILE: open"},
	} {
		secret := ""
		loaded, err := Load(Sources{Env: tt.env})
		if err == nil {
			secret, err = loaded.Init.Secret.Read()
			if len(loaded.Ignored) > 0 || strings.Contains(loaded.FormatWithOrigins(), "from a variable") {
				t.Errorf("%q: the variables are treated as settings: %v", tt.env, loaded.Ignored)
			}
		}
		if secret != tt.want || (err != nil) != (tt.wantErr != "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Errorf("%q: got %q and %v, want %q and %q", tt.env, secret, err, tt.want, tt.wantErr)
		}
	}
}
