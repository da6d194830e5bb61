package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestJoinTokenReportsUnreadableLog(t *testing.T) {
	c := &Cluster{Nodes: []*Node{{LogFile: filepath.Join(t.TempDir(), "missing.log")}}}
	if _, err := c.JoinToken(t.Context(), 0); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want %v", err, os.ErrNotExist)
	}
}
