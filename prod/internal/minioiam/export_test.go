package minioiam

import (
	"archive/zip"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/lib/golden"
)

// TestConvert converts an export that mc wrote for MinIO RELEASE.2025-01-20T14-49-07Z.
func TestConvert(t *testing.T) {
	archive, err := zip.OpenReader("testdata/export.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	plan, err := Convert(&archive.Reader, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for _, k := range plan.Entries {
		fmt.Fprintf(&out, "%s name=%q secret=%q parent=%q groups=%v disabled=%t expires=%s\n  policy=%s limit=%s\n",
			k.ID, k.Name, k.Secret, k.Parent, k.Groups, k.Disabled, k.Expires.Format(time.DateOnly), k.Policy, k.Limit)
	}
	for _, o := range plan.Omitted {
		fmt.Fprintf(&out, "left out %s: %s\n", o.Name, o.Reason)
	}
	golden.Check(t, "testdata/plan.txt", out.String())
	if _, err := Convert(&zip.Reader{}, time.Time{}); err == nil {
		t.Error("an empty archive was accepted")
	}
}
