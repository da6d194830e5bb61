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
	return zipExport(t, files)
}

// zipExport returns an export with the given files, by their base names. The others are empty.
func zipExport(t *testing.T, files map[string]string) *zip.Reader {
	t.Helper()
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

// A user with capitals keeps their keys, unless the name in lower case could give anybody other access.
func TestUserWithCapitals(t *testing.T) {
	const user = `{"secretKey":"secret","status":"enabled"}`
	const home = `{"Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b/${aws:username}/*"}]}`
	account := func(parent, policy string) string {
		return fmt.Sprintf(`{"app":{"parent":%q,"status":"on","sessionPolicy":%s}}`, parent, policy)
	}
	plain := strings.Replace(home, "${aws:username}", "all", 1)

	for _, c := range []struct{ name, file, content, wantKeys string }{
		{"an ordinary service account", "svcaccts", account("EVE", plain), "EVE app"},
		{"a namesake", "users", `{"EVE":` + user + `,"eve":` + user + `}`, "eve"},
		{"an external namesake", "svcaccts", account("eve", plain), ""},
		{"a policy with the name", "user_mappings", `{"EVE":{"policy":"home"}}`, ""},
		{"a service account with the name", "svcaccts", account("EVE", home), ""},
	} {
		files := map[string]string{"users": `{"EVE":` + user + `}`, "policies": `{"home":` + home + `}`}
		files[c.file] = c.content
		plan, err := Convert(zipExport(t, files), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		var keys []string
		for _, k := range plan.Entries {
			if k.Parent == "user/eve" {
				keys = append(keys, string(k.ID))
			}
		}
		if got := strings.Join(keys, " "); got != c.wantKeys {
			t.Errorf("with %s, user/eve has the keys %q, want %q", c.name, got, c.wantKeys)
		}
	}
}
