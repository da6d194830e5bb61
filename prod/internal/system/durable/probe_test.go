package durable

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestSyncProbeLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	for threshold, want := range map[time.Duration]bool{0: true, 24 * time.Hour: false} {
		if slow, err := IsSyncSlow(filepath.Join(dir, "probe"), 2, threshold); slow != want || err != nil {
			t.Errorf("syncs take %v or longer: %v, %v", threshold, slow, err)
		}
		if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
			t.Errorf("the probe has left %v, %v", left, err)
		}
	}
}
