package accesscmd

import (
	"slices"
	"testing"
)

func TestEnvUnsetsTheVariablesOfAnotherStore(t *testing.T) {
	for set, want := range map[string]bool{"AWS_ENDPOINT_URL_S3": true, "SUDO_USER": true, "AWS_PROFILE": false} {
		names := findOverridingVariables(func(name string) string { return map[string]string{set: "x"}[name] })
		if slices.Contains(names, "AWS_ENDPOINT_URL_S3") != want {
			t.Errorf("with %s: %q", set, names)
		}
	}
}
