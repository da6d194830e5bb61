package cli

import (
	"path/filepath"
	"regexp"
	"testing"

	"granary/sim/testtier"
)

// TestUserImport imports a real export of MinIO. An existing user must not receive the keys of MinIO's namesake.
func TestUserImport(t *testing.T) {
	testtier.SkipSlow(t)
	export, err := filepath.Abs("../minioiam/testdata/export.zip")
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
	granary("would import user/anna.*Nothing was changed", "user", "import", export)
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
	granary("left out user/ben: it exists", "user", "import", export, "--yes")
}
