package app

import (
	"strings"
	"testing"
)

func TestPrefixSudo(t *testing.T) {
	const want = "granary is ready. Run `sudo granary disk list`, see sudo granary status, or run:\n" +
		"  sudo granary node invite\n  sudo chown granary x\nNext: sudo granary key create NAME"
	plain := strings.ReplaceAll(want, "sudo granary", "granary")

	a := new(App)
	if got := a.PrefixSudo(plain); got != plain {
		t.Errorf("without sudo: %s", got)
	}
	a.Env = []string{"SUDO_USER=anna"}
	for _, message := range []string{plain, want} {
		if got := a.PrefixSudo(message); got != want {
			t.Errorf("with sudo: %s", got)
		}
	}
}
