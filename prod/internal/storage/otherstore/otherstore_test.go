package otherstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRecognition(t *testing.T) {
	for _, tt := range []struct {
		files, content string
		store          string // empty for ordinary files
		isNested       bool   // only CheckTree finds the store
	}{
		{files: ".minio.sys/format.json", store: "MinIO"},
		{files: ".minio.sys/format.json .rustfs.sys/format.json", store: "RustFS"},
		{files: "2024/cat.jpg/xl.meta", content: "XL2 \x01\x00", store: "MinIO or RustFS", isNested: true},
		{files: "cat.jpg/xl.json cat.jpg/part.1", store: "MinIO", isNested: true},
		{files: "garage-marker", store: "Garage"},
		{files: "cluster_layout node_key", store: "Garage"},
		{files: "data_layout node_key", store: "Garage"},
		{files: "meta/data_layout data/garage-marker", store: "Garage"},
		{files: "xl.meta xl.json data_layout meta/notes", content: "shirt sizes"},
	} {
		root := filepath.Join(t.TempDir(), "link")
		err := os.Symlink(t.TempDir(), root)
		for name := range strings.FieldsSeq(tt.files) {
			path := filepath.Join(root, name)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700))
			err = errors.Join(err, os.WriteFile(path, []byte(tt.content), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}

		want := "<nil>"
		if tt.store != "" {
			want = "belongs to " + tt.store + ","
		}
		if err := CheckTree(t.Context(), root); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: CheckTree: %v, want %s", tt.files, err, want)
		}
		if tt.isNested {
			want = "<nil>"
		}
		if err := CheckDir(root); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: CheckDir: %v, want %s", tt.files, err, want)
		}
	}
}
