package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestApply: after granary apply --yes the cluster is what the file says, and there is nothing left to do.
func TestApply(t *testing.T) {
	file, err := filepath.Abs("testdata/apply.toml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0").await(`eval "\$\(granary env\)"`)
	for _, c := range []struct{ args, want string }{
		{"apply -f " + file, "create bucket photos, owned by anna\n"},
		{"apply -f " + file, "create bucket photos, owned by anna\n"}, // nothing was changed
		{"apply --yes -f " + file, "Changes applied."},
		{"apply -f " + file, "No changes: "},
		{"bucket deny photos --key backup --read", "PERMISSIONS"},
		{"apply -f " + file, "grant key backup on photos: read\n\n"},
	} {
		code, text := run(t, dir, strings.Fields(c.args)...).exit()
		if code != 0 || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
}

// TestApplySite: a declared site is served to everybody.
func TestApplySite(t *testing.T) {
	dir := t.TempDir()
	b, _ := devStoreIn(t, dir, "blog")
	fill(t, dir, map[string]string{"f": "[buckets.blog]\nowner = 'dev'\nsite = { error = '404.html' }\n"})
	for _, c := range []struct{ args, want string }{
		{"apply --yes -f f", "error page 404.html\nallow anonymous reads of blog\n"},
		{"apply -f f", "No changes: "},
		{"bucket info blog --json", `"public": true`},
	} {
		code, text := run(t, dir, strings.Fields(c.args)...).exit()
		if code != 0 || !strings.Contains(text, c.want) {
			t.Errorf("granary %s: exit %d: %s; want %q", c.args, code, text, c.want)
		}
	}
	doc, _, err := b.Setting(t.Context(), "website")
	if err != nil || !strings.Contains(string(doc), "<Suffix>index.html") {
		t.Errorf("%s, %v", doc, err)
	}
}
