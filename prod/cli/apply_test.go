package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestApply checks that granary apply --yes makes the cluster match the manifest, and that a second run finds
// no changes.
func TestApply(t *testing.T) {
	file, err := filepath.Abs("testdata/apply.toml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").awaitOutput(`eval "\$\(granary env\)"`)
	for _, c := range []struct{ args, want string }{
		{"apply -f " + file, "create bucket photos, owned by anna\n"},
		{"apply -f " + file, "create bucket photos, owned by anna\n"}, // the first run must not have changed anything
		{"apply --yes -f " + file, "Changes applied."},
		{"apply -f " + file, "No changes: "},
		{"bucket deny photos --key backup --read", "PERMISSIONS"},
		{"apply -f " + file, "grant key backup on photos: read\n\n"},
	} {
		code, text := startGranary(t, dir, strings.Fields(c.args)...).awaitExit()
		if code != 0 || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
}

// TestApplyWebsite checks that a website declared in the manifest is publicly readable.
func TestApplyWebsite(t *testing.T) {
	dir := t.TempDir()
	b, _ := startDevStore(t, dir, "blog")
	writeFiles(t, dir, map[string]string{"f": "[buckets.blog]\nowner = 'dev'\nwebsite = { error = '404.html' }\n"})
	for _, c := range []struct{ args, want string }{
		{"apply --yes -f f", "blog: allow anonymous reads of the whole bucket\nblog: host a website"},
		{"apply -f f", "No changes: "},
		{"bucket info blog --json", `"public": true`},
	} {
		code, text := startGranary(t, dir, strings.Fields(c.args)...).awaitExit()
		if code != 0 || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
	doc, _, err := b.GetSubresource(t.Context(), "website")
	if err != nil || !strings.Contains(string(doc), "<Suffix>index.html") {
		t.Errorf("%s, %v", doc, err)
	}
	// An invalid name is reported while planning, before any change is made.
	writeFiles(t, dir, map[string]string{"f": "[buckets.Bad_Name]\nowner = 'dev'\n"})
	if code, text := startGranary(t, dir, "apply", "-f", "f").awaitExit(); code == 0 ||
		!strings.Contains(text, "buckets.Bad_Name: ") {
		t.Errorf("an invalid bucket name: exit %d: %s", code, text)
	}
}

// TestManifestRejectsDurationWithoutUnit checks that a bare number is not taken for nanoseconds, which would turn
// the setting off.
func TestManifestRejectsDurationWithoutUnit(t *testing.T) {
	dir := t.TempDir()
	for value, valid := range map[string]bool{`"1h"`: true, `3600`: false, `"3600"`: false} {
		writeFiles(t, dir, map[string]string{"f": "[buckets.b]\noffline_reads = { max_age = " + value + " }"})
		if _, err := readManifest(filepath.Join(dir, "f")); (err == nil) != valid {
			t.Errorf("max_age = %s: %v", value, err)
		}
	}
}
