package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"granary/prod/internal/backup/repository"
)

// TestCommandsDuringFirstRun reads a backup whose first run holds the lock, and has saved one file.
func TestCommandsDuringFirstRun(t *testing.T) {
	t.Parallel()
	s, ctx := newSandbox(t), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	repo, err := repository.Create(ctx, repository.Options{
		Passphrase:  "a-long-passphrase",
		Destination: repository.Destination{Location: filepath.Join(s.dir, "backup")},
	})
	must(err)
	defer repo.Close()
	w, err := repo.Begin(ctx, "cluster", time.Now())
	must(err)
	id, err := w.WriteContent(ctx, strings.NewReader("signed"), -1)
	must(err)
	manifest, err := w.CreateFile("manifests/documents.jsonl")
	must(err)
	fmt.Fprintf(manifest, `{"granary_backup_format":1} {"key":"will","size":6,"content":%q}`, id)
	must(w.Checkpoint(ctx))

	const backup = "GRANARY_PASSPHRASE=a-long-passphrase granary backup "
	s.find("Run 1 is unfinished", backup+"list backup")
	s.find("is unfinished.*--to DIR", backup+"restore backup 2>&1 || true")
	s.find("(?s)is unfinished.*1 restored.*signed", backup+"restore backup --to out && cat out/documents/will")
}
