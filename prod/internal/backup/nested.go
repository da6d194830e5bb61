package backup

import (
	"context"
	"path"
	"slices"

	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

// Two clusters that hold each other's backups would save them back and forth without end, so a run leaves out the files
// of other backups. Source: DESIGN.md, "Backups inside buckets".

// mayBeNested reports whether a key has the name of a backup's file, lies beside the keys of a granary backup, and has
// not been included by the owner. It is not safe for concurrent use.
func (c *creation) mayBeNested(ctx context.Context, source Bucket, bucket, key string) bool {
	role, keysPath := repository.RecognizeName(key)
	isIncluded := func(s Selector) bool { return s.matches(bucket, key) }
	if role == repository.NoRole || slices.ContainsFunc(c.IncludeBackups, isIncluded) {
		return false
	}

	keys := Selector{bucket, keysPath}
	isBackup, isKnown := c.backupKeys[keys]
	if !isKnown {
		// After any error the files are saved, which is the safe choice.
		if _, body, err := source.ReadCurrent(ctx, keysPath); err == nil {
			isBackup = repository.RecognizeContent(repository.KeysRole, body)
			body.Close()
		}
		c.backupKeys[keys] = isBackup
	}
	return isBackup
}

// confirmNested reports whether a version that mayBeNested has selected is really a part of a granary backup. Anybody
// who can write to the bucket can plant keys, so a file that could hold data must prove that by its own content.
func (b *bucketBackup) confirmNested(ctx context.Context, e contents.Entry) bool {
	role, _ := repository.RecognizeName(e.Key)
	if role == repository.OtherRole {
		return true
	}
	_, body, err := b.source.Read(ctx, e)
	if err != nil {
		return false
	}
	defer body.Close()
	return repository.RecognizeContent(role, body)
}

// leaveOutNested reports the folder of a version that is left out. As with a new exclusion, the last run that has the
// version is kept.
func (b *bucketBackup) leaveOutNested(s *step) {
	if s.old != nil {
		b.keep[s.old.run] = true
	}
	_, keysPath := repository.RecognizeName(s.listed.Key)
	prefix, _ := path.Split(keysPath)
	folder := Selector{b.name, prefix}
	if len(b.report.Nested) < messagesMax && !slices.Contains(b.report.Nested, folder) {
		b.report.Nested = append(b.report.Nested, folder)
		b.report.Notes.Addf("%q holds another granary backup, whose files were left out: pass that folder to "+
			"--exclude or --include-backup", folder)
	}
}
