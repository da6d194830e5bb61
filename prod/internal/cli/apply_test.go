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
		{args: "apply -f " + file, want: "create bucket photos, owned by anna\n"},
		// The first run must not have changed anything.
		{args: "apply -f " + file, want: "create bucket photos, owned by anna\n"},
		{args: "apply --yes -f " + file, want: "Changes applied."},
		{args: "apply -f " + file, want: "No changes: "},
		{args: "bucket deny photos --key backup --read", want: "PERMISSIONS"},
		{args: "apply -f " + file, want: "grant key backup on photos: read\n\n"},
	} {
		code, text := startGranary(t, dir, strings.Fields(c.args)...).awaitExit()
		if code != 0 || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
}

// With --wait, granary apply can be started before the node.
func TestApplyWaitsForNode(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"f": "[keys.app]\n"})
	early := startGranary(t, dir, "apply", "--yes", "-f", "f", "--wait", "5m")
	if code, text := startGranary(t, dir, "apply", "--yes", "-f", "f", "--wait", "1s").awaitExit(); code == 0 ||
		!strings.Contains(text, "the node is not ready after 1s") {
		t.Errorf("without a node: exit %d: %s", code, text)
	}

	startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	if code, text := early.awaitExit(); code != 0 || !strings.Contains(text, "Changes applied.") {
		t.Errorf("exit %d: %s", code, text)
	}
}

// TestApplyWebsite checks that a website declared in the manifest is publicly readable.
func TestApplyWebsite(t *testing.T) {
	dir := t.TempDir()
	b, _ := startDevStore(t, dir, "blog")
	writeFiles(t, dir, map[string]string{"f": "[buckets.blog]\nowner = 'dev'\nwebsite = { error = '404.html' }\n"})
	for _, c := range []struct{ args, want string }{
		{args: "apply --yes -f f", want: "blog: allow anonymous reads of the whole bucket\nblog: host a website"},
		{args: "apply -f f", want: "No changes: "},
		{args: "bucket info blog --json", want: `"public": true`},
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
