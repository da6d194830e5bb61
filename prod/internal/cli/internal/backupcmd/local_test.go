package backupcmd

import (
	"strings"
	"testing"

	"granary/core/api/admin/backupapi"
	"granary/prod/internal/storage/diskfs"
)

func TestDestinationInMemoryIsLocal(t *testing.T) {
	if diskfs.FindFileSystem("/dev/shm").Type != "tmpfs" {
		t.Skip("/dev/shm is not a tmpfs")
	}
	reason, err := explainLocal(t.Context(), "/dev/shm/new-backup", backupapi.BackupSource{})
	if err != nil || !strings.Contains(reason, "in memory") {
		t.Errorf("the reason is %q, and the error %v", reason, err)
	}
}
