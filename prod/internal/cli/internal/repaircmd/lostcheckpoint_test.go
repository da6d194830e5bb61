package repaircmd

import (
	"errors"
	"io"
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
		a := &app.App{Invocation: app.Invocation{Out: &out, Err: io.Discard}}
		err := command.list(a, "node", func(cursor string) (loss.Page, error) {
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

	// One flipped bit in a saved cursor must not skip a page.
	_, _ = listUntil("b")
	saved, err := os.ReadFile(command.Checkpoint)
	damaged := strings.Replace(string(saved), `"b"`, `"c"`, 1)
	if err := errors.Join(err, os.WriteFile(command.Checkpoint, []byte(damaged), 0o600)); err != nil {
		t.Fatal(err)
	}
	if out, err := listUntil("never"); err != nil || strings.Count(out, "key-") != 3 {
		t.Errorf("after damage to the checkpoint, the error is %v, and the list:\n%s", err, out)
	}

	if err := os.WriteFile(command.Checkpoint, []byte("notes"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = listUntil("never")
	if kept, _ := os.ReadFile(command.Checkpoint); err == nil || string(kept) != "notes" {
		t.Errorf("an unrelated file now holds %q: %v", kept, err)
	}
}

// A list that could not be printed fails and keeps its checkpoint, which only the same node can complete.
func TestLostListOutlivesFailedOutput(t *testing.T) {
	command := lostListCmd{Checkpoint: filepath.Join(t.TempDir(), "checkpoint")}
	fetches := 0
	list := func(out io.Writer, node string) error {
		a := &app.App{Invocation: app.Invocation{Out: out, Err: io.Discard}}
		return command.list(a, node, func(string) (loss.Page, error) {
			fetches++
			return loss.Page{Entries: []loss.Entry{{Key: "key"}}}, nil
		})
	}

	_, closed := io.Pipe()
	closed.Close()
	if err := list(closed, "a"); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("listing to a closed pipe: %v", err)
	}
	if err := list(io.Discard, "b"); err == nil {
		t.Error("another node continued the list")
	}
	if err := list(io.Discard, "a"); err != nil || fetches != 2 {
		t.Errorf("the last page was fetched %d times, want twice; error: %v", fetches, err)
	}
}
