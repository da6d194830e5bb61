package s3

import (
	"strings"
	"testing"
)

// TestACLErrorTruncatesPermission checks that the error for an ACL grant echoes only the start of a long
// permission.
func TestACLErrorTruncatesPermission(t *testing.T) {
	said := text(newWorld(t).do(ask{method: "PUT", target: "/bucket?acl",
		body: "<AccessControlPolicy><AccessControlList><Grant><Permission>" + strings.Repeat("x", 5000) +
			"</Permission></Grant></AccessControlList></AccessControlPolicy>"}))
	if errorCode(said) != "AccessControlListNotSupported" || len(said) > 1024 {
		t.Errorf("%d bytes: %.200s", len(said), said)
	}
}
