package datacmd

import (
	"errors"
	"mime"
	"os"
	"path/filepath"
	"testing"
)

// TestPublishRejectsEscapingSymlinks checks that symbolic links within the directory are followed, and that
// links leading outside it are rejected even if they appear after the directory was listed.
func TestPublishRejectsEscapingSymlinks(t *testing.T) {
	for target, allowed := range map[string]bool{"index.html": true, "../private": false} {
		dir := t.TempDir()
		folder := filepath.Join(dir, "pages")
		if err := errors.Join(os.Mkdir(folder, 0o700), os.WriteFile(filepath.Join(folder, "index.html"), nil, 0o600),
			os.WriteFile(filepath.Join(dir, "private"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(target, filepath.Join(folder, "link")); err != nil {
			t.Fatal(err)
		}
		if keys, err := listWebsiteFiles(folder); (err == nil) != allowed {
			t.Errorf("a link to %s: listed %q, %v", target, keys, err)
		}
		const emptyMD5 = "d41d8cd98f00b204e9800998ecf8427e" // so the file is read, but not sent
		p := websitePublisher{
			websitePublishCmd: websitePublishCmd{Folder: folder},
			etags:             map[string]string{"link": emptyMD5},
		}
		if err := p.uploadFile(t.Context(), "link"); (err == nil) != allowed {
			t.Errorf("a link to %s: upload: %v", target, err)
		}
	}
}

func TestPublishedArchivesHaveNoContentEncoding(t *testing.T) {
	if err := mime.AddExtensionType(".tar", "application/x-tar"); err != nil { // as most systems do
		t.Fatal(err)
	}
	for key, want := range map[string]string{"app.js.gz": "gzip", "release.tar.gz": "", "export.gz": ""} {
		if got := websiteHeaders(key, nil).Get("Content-Encoding"); got != want {
			t.Errorf("%s has the encoding %q, want %q", key, got, want)
		}
	}
}

// A precompressed file is uploaded after its original, and pages after everything that they refer to.
func TestUploadOrder(t *testing.T) {
	for want, key := range []string{"app.js", "app.js.gz", "index.html", "index.html.br"} {
		if got := uploadPhase(key); got != want {
			t.Errorf("%s is uploaded in phase %d, want %d", key, got, want)
		}
	}
}
