package integration

import (
	"fmt"
	"strings"
	"testing"

	"granary/core/cluster/membership"
)

// TestNumericEpochTime checks numeric conditions on aws:EpochTime, which nodes below level 4 cannot parse.
func TestNumericEpochTime(t *testing.T) {
	for _, level := range []membership.FeatureLevel{membership.Level3, membership.Level4} {
		w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Version: "test", Level: level})
		c := &client{t: t, w: w}
		c.ok(w.FormCluster())
		var err error
		c.key, err = w.MakeBucket("photos")
		c.ok(err)
		for _, tt := range []struct{ until, status int64 }{{1e10, 403}, {1, 404}} {
			document := fmt.Appendf(nil, `{"Version":"2012-10-17","Statement":{"Effect":"Deny","Principal":"*",`+
				`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*",`+
				`"Condition":{"NumericLessThan":{"aws:EpochTime":%d}}}}`, tt.until)
			if level == membership.Level4 {
				c.expect(204, "PUT", "/photos?policy", document)
				c.expect(int(tt.status), "GET", "/photos/a", nil)
			} else if a := c.do("PUT", "/photos?policy", document); !strings.Contains(a.Body.String(), "upgrade") {
				t.Errorf("at level %d: %d %s", level, a.Code, a.Body)
			}
		}
	}
}
