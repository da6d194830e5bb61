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

// A repetition disables what MinIO has disabled, and fails while keys work here that MinIO has changed or deleted.
func TestUserImportAppliesRevocations(t *testing.T) {
	testtier.SkipSlow(t)
	dir := t.TempDir()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	granary := func(code int, want, command string) {
		t.Helper()
		got, text := startGranary(t, dir, strings.Fields(command)...).awaitExit()
		if got != code || !regexp.MustCompile("(?s)"+want).MatchString(text) {
			t.Fatalf("%s: exit %d: %s; want %d: %s", command, got, text, code, want)
		}
	}
	user := func(name, secret, status string) string {
		return fmt.Sprintf(`%q:{"secretKey":"example-secret-%s","status":%q}`, name, secret, status)
	}
	export := func(jobStatus string, users ...string) {
		writeExport(t, filepath.Join(dir, "iam.zip"), map[string]string{
			"users": strings.Join(users, ","),
			"svcaccts": `"job":{"parent":"dan","secretKey":"example-secret-job","status":"` + jobStatus + `",` +
				`"claims":{"sa-policy":"inherited-policy"}}`,
		})
	}
	dan := user("dan", "1", "enabled")
	export("on", user("ann", "1", "enabled"), user("bob", "1", "enabled"), user("cat", "1", "enabled"), dan)
	granary(0, "imported 9", "user import iam.zip --yes")
	granary(0, "", "key create later --user dan")
	granary(0, "", "user create eve")

	// The local user eve is only a namesake.
	export("off", user("ann", "1", "disabled"), user("bob", "2", "enabled"), dan, user("eve", "1", "disabled"))
	const outdated = "outdated bob:[^\n]*\noutdated cat:[^\n]*\n\n"
	granary(0, "would disable user/ann\nwould disable job\n"+outdated, "user import iam.zip")
	granary(1, "\ndisabled user/ann\ndisabled job\n"+outdated, "user import iam.zip --yes")
	granary(0, "status +disabled", "user info ann")
	granary(0, "", "key delete bob")
	granary(0, "", "user disable cat")
	granary(0, "left out eve:[^\n]*\n\nimported 6", "user import iam.zip --yes")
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
