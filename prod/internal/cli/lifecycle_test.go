package cli

import (
	"os"
	"path/filepath"
	"testing"
)

// writeTestFile writes a file, and creates its directory if necessary.
func writeTestFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestLifecycleExplainsExpiration(t *testing.T) {
	s := startTestStore(t)
	s.run(0, `last part\.\n$`, "bucket lifecycle demo --expire 1d")
	s.run(0, "", "bucket versioning demo --enable")
	s.run(0, "stay as versions", "bucket lifecycle demo")
	s.run(0, "", "bucket versioning demo --suspend")
	s.run(0, `last part\.\nVersioning is suspended, so expiration permanently deletes.*\n$`, "bucket lifecycle demo")
	s.run(0, "", "group create family")
	s.run(0, "", "place create group/family")
	s.run(0, `last part\.\nExpired objects stay in the trash.*\n$`, "bucket lifecycle family --expire 1d")
}

func TestLifecycleRulesThatDeleteNeedConfirmation(t *testing.T) {
	s := startTestStore(t)
	for _, key := range []string{"a", "log/1", "log/2", "z"} {
		writeTestFile(t, filepath.Join(s.dir, "files", key), key)
	}
	s.run(0, "", "import DIR/files demo")
	s.run(1, "(?s)at least 2 existing objects: 0 within a day.*--yes",
		"bucket lifecycle demo --prefix log/ --expire 9d")
	s.run(0, "no lifecycle rules", "bucket lifecycle demo")
	s.run(0, "^RULE", "bucket lifecycle demo --prefix tmp/ --expire 9d")
	s.run(0, "at least 2 existing objects", "bucket lifecycle demo --prefix log/ --expire 9d --yes")
	s.run(0, "^RULE", "bucket lifecycle demo --prefix log/ --expire 10d --abort-uploads 1d")
	s.run(1, "at least 2 existing objects", "bucket lifecycle demo --prefix log/ --expire 1d")

	writeTestFile(t, filepath.Join(s.dir, "m"), "[buckets.demo]\nowner = 'dev'\nlifecycle = [{ expire = '1d' }]")
	s.run(0, "(?s)at least 4 existing objects.*No changes were made", "apply -f DIR/m")
}
