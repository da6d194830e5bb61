package contents_test

import (
	"fmt"
	"testing"
	"time"

	"granary/core/api/admin/contentapi"
	"granary/prod/internal/backup/contents"
)

func TestRestoreAppliesDefaultRetention(t *testing.T) {
	const (
		compliance = "COMPLIANCE"
		governance = "GOVERNANCE"
		day        = 24 * time.Hour
	)
	type retention struct {
		Mode string
		Days time.Duration
	}
	c := newCluster(t, 1)
	saved := c.saveObject("saved")
	for i, test := range []struct {
		defaultMode string // for 30 days
		saved, want retention
	}{
		{compliance, retention{}, retention{compliance, 30}},
		{governance, retention{}, retention{governance, 30}},
		{compliance, retention{compliance, 1}, retention{compliance, 30}},
		{compliance, retention{compliance, 90}, retention{compliance, 90}},
		{compliance, retention{governance, 90}, retention{compliance, 30}},
		{governance, retention{compliance, 1}, retention{compliance, 1}},
		{governance, retention{compliance, -1}, retention{governance, 30}},
	} {
		b, now := c.bucket(fmt.Sprint("locked-", i)), c.Machines[0].Env.Wall()
		c.s3("PUT /"+b.Name, "", "X-Amz-Bucket-Object-Lock-Enabled: true")
		c.s3("PUT /"+b.Name+"?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"+
			"<Rule><DefaultRetention><Mode>"+test.defaultMode+"</Mode><Days>30</Days></DefaultRetention></Rule>"+
			"</ObjectLockConfiguration>")
		saved.Version.Lock = contentapi.Lock{Mode: test.saved.Mode}
		if test.saved.Mode != "" {
			saved.Version.Lock.Until = now.Add(test.saved.Days * day).Truncate(time.Second)
		}
		c.restore(b, saved, contents.Missing)
		got := c.save(b).Versions[0].Version.Lock
		expectEqual(t, fmt.Sprint("case ", i), test.want, retention{got.Mode, got.Until.Sub(now).Round(day) / day})
	}
}
