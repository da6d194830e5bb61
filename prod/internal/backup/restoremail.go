package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"granary/core/mail"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/system/parallel"
)

// SplitMailPath returns the parts of a selector of the form mail[/ADDRESS[/FOLDER]]. Missing parts are empty.
func (s Selector) SplitMailPath() (address, folder string) {
	at := max(0, strings.Index(s.Prefix, "@")) // the part before it may contain a slash
	domain, folder, _ := strings.Cut(s.Prefix[at:], "/")
	return mail.NormalizeAddress(s.Prefix[:at] + domain), folder
}

// openMailArchive returns the mail of a run, for reading. That of another run than r.Run lacks the messages, of
// which all runs together can have too many to list in memory. Errors: as readFile.
func (r *Restore) openMailArchive(ctx context.Context, run repository.Run) (*mailArchive, error) {
	archive := &mailArchive{repo: r.repo, progress: &r.Progress}
	for file, err := range readFile[mailRecord](ctx, r.repo, run, mailFile) {
		if err != nil {
			return nil, err
		}
		if run.ID == r.Run.ID || !file.isMessage() {
			archive.addFile(file)
		}
	}
	return archive, nil
}

// RestoreMessages adds the saved messages that an account of a running cluster lacks.
//
// Errors: those of mail.Account.MergeBackup, repository.ErrDamaged.
func (r *Restore) RestoreMessages(ctx context.Context, account *mail.Account, o mail.MergeOptions) error {
	archive, err := r.openMailArchive(ctx, r.Run)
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

// RepairMail puts the saved content back into the unreadable messages and mailbox checkpoints that a running cluster
// lists. It needs no user's password, and brings back nothing that was deleted. The outcomes count as Result.Versions.
//
// Errors: those of the cluster and the backup, except failures of single objects, which are added to Result.
func (r *Restore) RepairMail(ctx context.Context, cluster Cluster) error {
	archive, err := r.openMailArchive(ctx, r.Run)
	if err != nil {
		return r.tolerateDamage("mail", err)
	}
	buckets, err := cluster.ListBuckets(ctx)
	if err != nil {
		return err
	}

	for _, current := range buckets {
		i := slices.IndexFunc(r.Report.Buckets, func(b *BucketReport) bool { return b.Mail && b.Name == current.Name })
		if i < 0 {
			continue
		}
		b := &bucketRestore{
			Restore: r,
			cluster: cluster,
			target:  cluster.OpenBucket(current.Name, current.ID),
			bucket:  r.Report.Buckets[i],
		}
		entries := b.target.List(ctx, "")
		err := parallel.ForEach(ctx, entries, sizeOfEntry, func(ctx context.Context, e contents.Entry) error {
			if e.Marker || !mail.OwnsObject(e.Key) {
				return nil
			}
			return b.skipFailureOf(ctx, e, b.repairMailObject(ctx, archive, e))
		})
		if err != nil {
			r.Result.Failures.Addf("the mail in %s was not checked completely: %v", current.Name, err)
		}
	}
	return ctx.Err()
}

// repairMailObject repairs one object of a mail account if it is unreadable, or notes that it stays so.
func (b *bucketRestore) repairMailObject(ctx context.Context, archive mail.Archive, e contents.Entry) error {
	isReadable, err := b.target.IsReadable(ctx, e)
	b.Progress.Entries.Add(1)
	switch {
	case isReadable, errors.Is(err, contents.ErrGone):
		return nil
	case err != nil:
		return err
	}

	err = b.repairVersion(ctx, e, func() (io.ReadCloser, error) {
		saved, err := mail.ReadArchivedObject(ctx, archive, b.bucket.Name, e.Key)
		if err == nil && int64(len(saved)) != e.Size {
			err = contents.ErrNotRepairable
		}
		return io.NopCloser(bytes.NewReader(saved)), err
	})
	if isBeyondRepair(err) {
		b.noteUnreadable(e)
		return nil
	}
	return err
}
