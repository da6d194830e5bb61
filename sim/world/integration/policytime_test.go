package integration

import (
	"fmt"
	"testing"
)

// TestNumericEpochTime checks numeric conditions on aws:EpochTime.
func TestNumericEpochTime(t *testing.T) {
	_, c := withBucket(t, threeSites(1))
	for _, tt := range []struct{ until, status int64 }{{1e10, 403}, {1, 404}} {
		document := fmt.Appendf(nil, `{"Version":"2012-10-17","Statement":{"Effect":"Deny","Principal":"*",`+
			`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*",`+
			`"Condition":{"NumericLessThan":{"aws:EpochTime":%d}}}}`, tt.until)
		c.expect(204, "PUT", "/photos?policy", document)
		c.expect(int(tt.status), "GET", "/photos/a", nil)
	}
}
