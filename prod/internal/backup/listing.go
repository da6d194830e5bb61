package backup

import (
	"context"
	"errors"
	"time"

	"granary/core/mail"
)

// File describes an object in a run, or all mail of one user.
type File struct {
	Path     string    `json:"path"`     // BUCKET/KEY, or mail/ADDRESS
	Size     int64     `json:"bytes"`    // for mail, after compression
	Modified time.Time `json:"modified"` // for mail, the start of the run
	// Noncurrent is set for a version that had been replaced or deleted before the run.
	Noncurrent bool `json:"noncurrent,omitempty"`
	// Unsaved is the reason why the run lacks the content, or empty.
	Unsaved string `json:"unsaved,omitempty"`
}

// WalkFiles calls visit for the selected objects by bucket and key, and then for the selected mail users. It includes
// noncurrent versions only if withVersions is set.
//
// Errors: those of visit, repository.ErrDamaged. Cost: it reads each selected manifest up to the end of the selection.
func (r *Restore) WalkFiles(ctx context.Context, s Selector, withVersions bool, visit func(File) error) error {
	for _, b := range r.SelectBuckets(s) {
		for v, err := range r.readRecords(ctx, Selector{b.Name, s.Prefix}) {
			if err != nil {
				return err
			}
			if v.Marker || (v.Noncurrent && !withVersions) {
				continue
			}
			if err := visit(File{b.Name + "/" + v.Key, v.Size, v.Modified.UTC(), v.Noncurrent, v.Unsaved}); err != nil {
				return err
			}
		}
	}
	if r.Report.Mail != nil && (s.Bucket == "" || r.SelectsMail(s)) {
		return r.walkMailUsers(ctx, s, visit)
	}
	return nil
}

func (r *Restore) walkMailUsers(ctx context.Context, s Selector, visit func(File) error) error {
	address, folder := s.SplitMailPath()
	if folder != "" {
		return errors.New("mail folders cannot be listed, because their names are encrypted: use mail/ADDRESS")
	}
	archive, err := r.openMailArchive(ctx, r.Run)
	if err != nil {
		return err
	}
	users, err := mail.ListSavedUsers(ctx, archive)
	if err != nil && !errors.Is(err, mail.ErrNoUser) { // an incomplete run may have no snapshot
		return err
	}

	sizes := map[string]int64{}
	for _, files := range archive.folders {
		for _, file := range files {
			sizes[file.bucket()] += file.Size
		}
	}
	for _, u := range users {
		if address != "" && u.Address != address {
			continue
		}
		f := File{Path: mail.DirectoryBucket + "/" + u.Address, Size: sizes[u.Bucket], Modified: r.Run.Start.UTC()}
		if snapshots, err := mail.ListSnapshots(ctx, archive, u.Bucket); err != nil || len(snapshots) == 0 {
			f.Unsaved = "the account could not be read"
		}
		if err := visit(f); err != nil {
			return err
		}
	}
	return nil
}

// FileTotals summarizes the files that a run can restore from a selection.
type FileTotals struct {
	Files    int       `json:"files"`
	Bytes    int64     `json:"bytes"`
	Modified time.Time `json:"modified"` // of the newest file
}

// SumFiles adds up the files of WalkFiles whose content the run has. After an error, it returns the totals so far.
func (r *Restore) SumFiles(ctx context.Context, s Selector, withVersions bool) (totals FileTotals, err error) {
	err = r.WalkFiles(ctx, s, withVersions, func(f File) error {
		if f.Unsaved != "" {
			return nil
		}
		totals.Files++
		totals.Bytes += f.Size
		if f.Modified.After(totals.Modified) {
			totals.Modified = f.Modified
		}
		return nil
	})
	return totals, err
}
