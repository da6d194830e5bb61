package repaircmd

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/service/loss"
	"granary/prod/internal/cli/internal/app"
)

// An interrupted listing fetches only the remaining pages, and still prints the whole list.
func TestLostListResumes(t *testing.T) {
	command := lostListCmd{Checkpoint: filepath.Join(t.TempDir(), "checkpoint")}
	var fetched []string
	listUntil := func(failAt string) (string, error) {
		var out strings.Builder
		err := command.list(&app.App{Invocation: app.Invocation{Out: &out}}, func(cursor string) (loss.Page, error) {
			if cursor == failAt {
				return loss.Page{}, errors.New("the node has stopped")
			}
			fetched = append(fetched, cursor)
			next := map[string]string{"": "b", "b": "c"}[cursor]
			return loss.Page{Entries: []loss.Entry{{Key: "key-" + cursor}}, Next: next}, nil
		})
		return out.String(), err
	}

	for _, failAt := range []string{"b", "c"} {
		if _, err := listUntil(failAt); err == nil {
			t.Fatal("the interrupted listing succeeded")
		}
		saved, err := os.ReadFile(command.Checkpoint)
		if err := errors.Join(err, os.WriteFile(command.Checkpoint, append(saved, `{"entr`...), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	out, err := listUntil("never")
	if err != nil || strings.Count(out, "key-") != 3 || !slices.Equal(fetched, []string{"", "b", "c"}) {
		t.Errorf("fetched %q with the error %v, and printed:\n%s", fetched, err, out)
	}
	if _, err := os.Stat(command.Checkpoint); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the checkpoint of a finished listing remains: %v", err)
	}

	if err := os.WriteFile(command.Checkpoint, []byte("notes"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = listUntil("never")
	if kept, _ := os.ReadFile(command.Checkpoint); err == nil || string(kept) != "notes" {
		t.Errorf("an unrelated file now holds %q: %v", kept, err)
	}
}
