package backup

import (
	"context"
	"strings"

	"granary/core/mail"
)

// SplitMailPath returns the parts of a selector of the form mail[/ADDRESS[/FOLDER]]. Missing parts are empty.
func (s Selector) SplitMailPath() (address, folder string) {
	at := max(0, strings.Index(s.Prefix, "@")) // the part before it may contain a slash
	domain, folder, _ := strings.Cut(s.Prefix[at:], "/")
	return mail.NormalizeAddress(s.Prefix[:at] + domain), folder
}

// openMailArchive returns the mail of the run, for reading. Errors: as readFile.
func (r *Restore) openMailArchive(ctx context.Context) (*mailArchive, error) {
	archive := &mailArchive{repo: r.repo, progress: &r.Progress}
	for file, err := range readFile[mailRecord](ctx, r.repo, r.Run, mailFile) {
		if err != nil {
			return nil, err
		}
		archive.addFile(file)
	}
	return archive, nil
}

// RestoreMessages adds the saved messages that an account of a running cluster lacks.
//
// Errors: those of mail.Account.MergeBackup, repository.ErrDamaged.
func (r *Restore) RestoreMessages(ctx context.Context, account *mail.Account, o mail.MergeOptions) error {
	archive, err := r.openMailArchive(ctx)
	if err != nil {
		return err
	}
	result, err := account.MergeBackup(ctx, archive, o)
	r.Result.Messages.Restored += result.Restored
	r.Result.Messages.Unchanged += result.Present + result.Moved
	if result.Moved > 0 {
		r.Result.Notes.Addf("messages that have moved to other folders were left there: %d", result.Moved)
	}
	if result.Deleted > 0 {
		r.Result.Notes.Addf("messages that had been deleted before this run were left out: %d. To restore them, "+
			"add --versions", result.Deleted)
	}
	for _, problem := range result.Problems {
		r.Result.Failures.Addf("%s", problem)
	}
	return err
}
