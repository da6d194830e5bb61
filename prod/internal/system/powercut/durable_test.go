package powercut_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/powercut"
)

func TestPowerCutsInSmallFiles(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "new", "directories", "file")
	r := powercut.Record(t, root)
	promise := func(err error, allowed ...string) {
		if err != nil {
			t.Fatal(err)
		}
		r.Promise(fmt.Sprint("the file is one of ", allowed), func() error {
			content, err := os.ReadFile(path)
			if errors.Is(err, os.ErrNotExist) {
				content, err = []byte("missing"), nil
			}
			if err == nil && !slices.Contains(allowed, string(content)) {
				err = fmt.Errorf("it is %q", content)
			}
			return err
		})
	}
	promise(durable.MkdirAll(filepath.Dir(path)), "missing", "old")
	promise(durable.WriteFile(path, []byte("old"), func(string) error { return nil }), "old", "new")
	promise(durable.WriteStream(path, func(w io.Writer) error {
		_, err := io.WriteString(w, "new")
		return err
	}), "new")
	r.Verify()
}
