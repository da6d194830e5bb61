package diskcmd

import (
	"strings"
	"testing"

	"granary/core/service/diagnosis"
)

// The plan warns of unreadable objects unless the cluster is known to have further replicas.
func TestPlanWarnsOfLoss(t *testing.T) {
	for cluster, wantsWarning := range map[*diagnosis.ClusterStatus]bool{
		nil:           true,
		{Replicas: 1}: true,
		{Replicas: 2}: false,
	} {
		if text := describeLoss(cluster); strings.Contains(text, "UNREADABLE") != wantsWarning {
			t.Errorf("%+v: %s", cluster, text)
		}
	}
}

// During a migration, a leaving node may still have the blocks, but the warning remains in case it has not.
func TestLossDuringMigration(t *testing.T) {
	text := describeLoss(&diagnosis.ClusterStatus{Replicas: 1, Migration: &diagnosis.MigrationProgress{}})
	if !strings.Contains(text, "leaving") || !strings.Contains(text, "UNREADABLE") {
		t.Errorf("the plan says %q", text)
	}
}
