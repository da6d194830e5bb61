package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEditsApply(t *testing.T) {
	t.Chdir("../../..")
	if err := writeOverlay(t.TempDir()); err != nil {
		t.Fatal(err)
	}
}

// A use of the feature level that the edits miss would make the binary refuse its own data directory.
func TestEveryUseOfTheLevelIsRaised(t *testing.T) {
	t.Chdir("../../..")
	edited, err := applyEdits()
	if err != nil {
		t.Fatal(err)
	}
	for _, root := range []string{"core", "prod"} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			if bytes.Contains(text, []byte("membership.LevelMax")) && edited[path] == nil {
				t.Errorf("no edit raises the feature level in %s", path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
