package refusal

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"
)

func TestText(t *testing.T) {
	err := fmt.Errorf("start: %w", New("file-lost", fs.ErrNotExist, "Run:", "granary a", "sudo b", "Or wait."))
	const want = "start: file does not exist\nRun:\n\n  granary a\n  sudo b\n\nOr wait.\nCode: file-lost"
	if err.Error() != want || CodeOf(err) != "file-lost" || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("code %q, text %q", CodeOf(err), err)
	}
	if code := CodeOf(fs.ErrNotExist); code != "" {
		t.Errorf("another error has the code %q", code)
	}
}
