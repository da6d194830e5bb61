package backupcmd

import (
	"strings"
	"testing"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
)

func TestRecoveryWarnsOfLackOfSpace(t *testing.T) {
	s := statusapi.Status{Space: &health.ClusterSpace{Free: 10e6}}
	if got := describeLackOfSpace(96e6, s); !strings.Contains(got, "96.0 MB") || !strings.Contains(got, "10.0 MB") {
		t.Errorf("the warning lacks the two sizes: %q", got)
	}

	s.Stored = &statusapi.TotalUsage{Usage: &bucketapi.Usage{Bytes: 90e6}}
	if got := describeLackOfSpace(96e6, s); got != "" {
		t.Errorf("a resumed recovery whose remainder fits: %q", got)
	}
}
