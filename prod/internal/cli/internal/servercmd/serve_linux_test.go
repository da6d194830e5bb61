package servercmd

import (
	"strings"
	"testing"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/storage/refusal"
)

func TestUnreadableConfigIsNotCalledInvalid(t *testing.T) {
	a := &app.App{}
	a.Config = "/proc/self/mem" // a read at its start fails with EIO
	err := Server{}.Run(a)
	if refusal.CodeOf(err) != "disk-unreadable" || !strings.Contains(err.Error(), "cable") {
		t.Errorf("got %v", err)
	}
}
