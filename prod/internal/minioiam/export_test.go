package minioiam

import (
	"archive/zip"
	"bytes"
	"cmp"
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

// newExport returns an export in which a group, a user and their service account each have these statements.
func newExport(t *testing.T, statements string) *zip.Reader {
	t.Helper()
	document := `{"Version":"2012-10-17","Statement":[` + statements + `]}`
	files := map[string]string{
		"policies":       `{"p":` + document + `}`,
		"users":          `{"anna":{"secretKey":"secret","status":"enabled"}}`,
		"user_mappings":  `{"anna":{"policy":"p"}}`,
		"groups":         `{"family":{"status":"enabled"}}`,
		"group_mappings": `{"family":{"policy":"p"}}`,
		"svcaccts": `{"app":{"parent":"anna","secretKey":"secret","status":"on","sessionPolicy":` +
			document + `}}`,
	}

	var raw bytes.Buffer
	w := zip.NewWriter(&raw)
	const names = "policies users user_mappings svcaccts groups group_mappings stsuser_mappings"
	for name := range strings.FieldsSeq(names) {
		f, err := w.Create("iam-assets/" + name + ".json")
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(f, cmp.Or(files[name], "{}"))
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	archive, err := zip.NewReader(bytes.NewReader(raw.Bytes()), int64(raw.Len()))
	if err != nil {
		t.Fatal(err)
	}
	return archive
}
