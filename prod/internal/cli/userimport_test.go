package cli

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/core/store/identity"
	"granary/sim/testtier"
)

// TestUserImport imports a real export of MinIO. An existing user must not receive the keys of MinIO's namesake.
func TestUserImport(t *testing.T) {
	testtier.SkipSlow(t)
	export, err := filepath.Abs("../importer/minioiam/testdata/export.zip")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	granary := func(want string, args ...string) {
		t.Helper()
		if _, text := startGranary(t, dir, args...).awaitExit(); !regexp.MustCompile("(?s)" + want).MatchString(text) {
			t.Fatalf("%q: %s; want %s", args, text, want)
		}
	}
	granary("dora", "user", "create", "dora", "--create-buckets")
	granary("would import user/anna.*tags: [^\n]*\n +keys: anna, .*Nothing was changed", "user", "import", export)
	granary("no groups", "group", "list")
	for range 2 {
		granary("imported anna-phone.*left out user/dora: it exists.*left out dora: it belongs to user/dora",
			"user", "import", export, "--yes")
	}
	explain := func(want, key, action string) {
		t.Helper()
		granary(want, "access", "explain", key, action, "demo/a", "--json")
	}
	explain(`"allowed": *true`, "anna", "s3:PutObject")
	explain(`"allowed": *false`, "anna", "s3:DeleteObject")
	explain(`"allowed": *false`, "anna-phone", "s3:PutObject")
	explain(`"allowed": *false`, "anna-old", "s3:PutObject")
	explain(`"allowed": *false`, "ben", "s3:PutObject")

	// An entry that MinIO has disabled must not count as imported while it works here.
	granary("", "user", "enable", "ben")
	granary("left out user/ben: it exists[^\n]* keeps its access", "user", "import", export, "--yes")

	// A repetition must not revive a credential that was revoked here.
	granary("", "key", "delete", "anna-phone")
	granary("left out anna-phone: its name was deleted here", "user", "import", export, "--yes")

	// A service account may have any name in MinIO.
	writeExport(t, filepath.Join(dir, "names.zip"), map[string]string{
		"users": `"granary-mail":{"secretKey":"example-secret-mail"},"gil":{"secretKey":"example-secret-gil"}`,
		"svcaccts": `"user/dora":{"parent":"gil","secretKey":"example-secret",` +
			`"claims":{"sa-policy":"inherited-policy"}}`,
	})
	granary("left out granary-mail: [^\n]*reserved", "user", "import", "names.zip")
	granary("imported gil.*left out user/dora: key id", "user", "import", "names.zip", "--yes")

	// A preview leaves out what the import leaves out: a name with a home folder that was used before, a secret that
	// is too short, and a group too many.
	granary("", "user", "delete", "anna")
	var groups []string
	for i := range identity.MembershipsMax + 1 {
		groups = append(groups, fmt.Sprintf(`"g%d":{"status":"enabled","members":["busy"]}`, i))
	}
	writeExport(t, filepath.Join(dir, "limits.zip"), map[string]string{
		"users":  `"busy":{"secretKey":"example-secret-busy"},"short":{"secretKey":"1234567"}`,
		"groups": strings.Join(groups, ","),
	})
	for _, flag := range []string{"--yes=false", "--yes"} {
		granary("left out user/anna: its name was used before", "user", "import", export, flag)
		granary("left out user/busy: .* 32 groups.*left out short: invalid secret.* 34, left out 3",
			"user", "import", "limits.zip", flag)
	}
	granary("imported anna-phone", "user", "import", export, "--yes", "--reuse-names")

	// A key that has received an expiry in MinIO must not count as imported while it has none here.
	for _, c := range [][2]string{{"1970", "imported job"}, {"2099", "left out job: it exists"}} {
		writeExport(t, filepath.Join(dir, "job.zip"), map[string]string{
			"users": `"fay":{"secretKey":"example-secret-fay"}`,
			"svcaccts": `"job":{"parent":"fay","secretKey":"example-secret-job",` +
				`"claims":{"sa-policy":"inherited-policy"},"expiration":"` + c[0] + `-01-01T00:00:00Z"}`,
		})
		granary(c[1], "user", "import", "job.zip", "--yes")
	}
}

// writeExport writes an export of MinIO, given the members of the JSON object in each file.
func writeExport(t *testing.T, path string, files map[string]string) {
	t.Helper()
	var raw bytes.Buffer
	archive := zip.NewWriter(&raw)
	const names = "policies users user_mappings svcaccts groups group_mappings stsuser_mappings"
	for name := range strings.FieldsSeq(names) {
		f, err := archive.Create("iam-assets/" + name + ".json")
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(f, "{%s}", files[name])
	}
	if err := errors.Join(archive.Close(), os.WriteFile(path, raw.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}
