package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"slices"

	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

// overwritesMax is the number of times that a key may be overwritten while it is being read.
const overwritesMax = 10

var errContentDiffers = errors.New("its content differs from the copy in the backup")

func listVersions(b Bucket, ctx context.Context) iter.Seq2[contents.Entry, error] {
	return b.List(ctx, "")
}

// listUnlessDeleted returns a listing that simply ends if the bucket is nil, or is deleted meanwhile.
func listUnlessDeleted[T any](ctx context.Context, b Bucket,
	list func(Bucket, context.Context) iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if b == nil {
			return
		}
		for value, err := range list(b, ctx) {
			if errors.Is(err, contents.ErrNoSuchBucket) || !yield(value, err) {
				return
			}
		}
	}
}

func isGone(err error) bool {
	return errors.Is(err, contents.ErrGone) || errors.Is(err, contents.ErrNoSuchBucket)
}

// isLoss reports whether a failed read of saved content counts as a loss. Until a corrupt block is marked as lost, it
// looks like an outage, so any failure counts if the previous run has failed too.
func (b *bucketBackup) isLoss(s *step, err error) bool {
	_, isUnreadMail := b.earlierUnreadMail[b.name+"/"+s.listed.Key]
	isUnreadVersion := s.old != nil && s.old.State == stateUnread && s.old.Content != ""
	isRepeated := isUnreadMail || isUnreadVersion
	return isRepeated || errors.Is(err, contents.ErrLost) || errors.Is(err, errContentDiffers)
}

// planStep completes a step that needs no request, and sets the done channel of any other. attempted has the
// record of its version in each of b.checkpoints, or nil.
func (b *bucketBackup) planStep(ctx context.Context, s *step, attempted []*record) error {
	// If each attempt began the rereading anew, short attempts would never get past it. A failed reread is
	// repeated even if it is not due, because only the last attempt reports anything.
	wasReread := false
	for i, r := range slices.Backward(attempted) {
		if r != nil {
			wasReread = wasReread || (b.hasSameShare[i] && r.isUpToDate(s.listed))
			s.hasFailed = r.State == stateUnread && r.Content != ""
		}
	}
	needsReread := s.hasFailed || (!wasReread && b.isDueForReread(s.listed))

	for _, r := range slices.Concat([]*record{s.old}, attempted) {
		if r == nil || r.Content == "" {
			continue
		}
		if s.known != nil && s.known.isUpToDate(s.listed) {
			continue
		}
		if ok, err := b.writer.HasContent(ctx, r.Content); err != nil {
			return err
		} else if ok {
			s.known = r
		}
	}

	switch e := s.listed; {
	case s.isNested:
		s.done = make(chan struct{})
	case e.Marker:
		s.saved = &record{Version: contents.Version{Entry: *e}}
	case s.isMail && (b.report.Mail == nil || !b.isDueForReread(e)):
	case s.old != nil && s.old.Unsaved == unsavedSSEC && s.old.isUpToDate(e):
		s.saved = &record{Version: s.old.Version, Unsaved: unsavedSSEC}
	case s.known != nil && s.known.isUpToDate(e) && !s.known.Suspect && !needsReread:
		s.saved = &record{Version: s.known.Version, Content: s.known.Content}
		s.saved.Entry = *e
	default:
		s.done = make(chan struct{})
	}
	return nil
}

func (r *record) isUpToDate(e *contents.Entry) bool { return r.Write == e.Write && r.State == e.State }

// isDueForReread selects each version in one of any RereadRuns consecutive runs, and mail whose last read has failed.
func (b *bucketBackup) isDueForReread(e *contents.Entry) bool {
	if b.attempt > 1 && b.reread.hasHash(hashValues(b.name, e.Key, e.Write)) {
		return false
	}
	if _, ok := b.earlierUnreadMail[b.name+"/"+e.Key]; ok {
		return true
	}
	if len(b.earlier) == 0 {
		return false
	}
	turn := uint64(crc32.ChecksumIEEE([]byte(e.Key+e.Write))) + uint64(b.earlier[0].Number)
	return slices.ContainsFunc(b.shares, func(runs int) bool { return runs > 0 && turn%uint64(runs) == 0 })
}

// destinationError marks a failure of the repository, which ends the run.
type destinationError struct{ error }

// classifyError marks the errors of a repository.Writer that its input has not caused.
func classifyError(err error) error {
	if source, ok := errors.AsType[*repository.SourceError](err); ok {
		return source.Err
	} else if err != nil {
		return destinationError{err}
	}
	return nil
}

// fetchVersion sets the result of a step. It returns an error only if the run cannot go on.
func (b *bucketBackup) fetchVersion(ctx context.Context, s *step) error {
	s.isNested = s.isNested && b.confirmNested(ctx, *s.listed)
	if s.isNested {
		return nil
	}

	err := b.readListed(ctx, s)
	if err == nil && b.isDueForReread(s.listed) {
		b.reread.addHash(hashValues(b.name, s.listed.Key, s.listed.Write))
	}
	if isGone(err) {
		s.saved = nil
		s.known = nil
		err = nil
		if s.isFirst && !s.isMail {
			err = b.readReplacement(ctx, s)
		}
	}
	if failure, ok := errors.AsType[destinationError](err); ok || err == nil {
		return failure.error
	}

	// Keep the attributes of the earlier run.
	s.saved, s.newest = &record{}, nil
	if s.known != nil {
		s.saved.Version = s.known.Version
	} else if s.old != nil {
		s.saved.Version = s.old.Version
	}
	s.saved.Entry = *s.listed
	if errors.Is(err, contents.ErrEncrypted) {
		s.saved.Unsaved = unsavedSSEC
		return nil
	}
	s.saved.State = stateUnread

	switch {
	case s.known != nil:
		s.saved.Content = s.known.Content
		s.saved.Suspect = s.known.Suspect || b.isLoss(s, err)
		s.rereadErr = err
	case s.isMail:
		s.rereadErr = err
	default:
		s.saved.Unsaved = err.Error()
	}
	return checkCanContinue(ctx, b.cluster)
}

// readListed reads as much of the listed version as the run needs.
func (b *bucketBackup) readListed(ctx context.Context, s *step) error {
	needsReread := s.hasFailed || b.isDueForReread(s.listed)
	if s.known != nil && s.known.State != stateUnread && !s.known.Suspect && !needsReread {
		v, err := b.source.Stat(ctx, *s.listed)
		s.saved = &record{Version: v, Content: s.known.Content}
		return err
	}

	v, body, err := b.source.Read(ctx, *s.listed)
	if err != nil {
		return err
	}
	defer body.Close()
	switch {
	case s.isMail:
		_, err := io.Copy(io.Discard, countingReader{body, b.Progress})
		return err
	case s.known == nil:
		return b.storeContent(ctx, s, v, body)
	}
	s.saved = &record{Version: v, Content: s.known.Content}
	isEqual, err := b.writer.MatchContent(ctx, s.known.Content, countingReader{body, b.Progress}, v.Size)
	if err == nil && !isEqual {
		return errContentDiffers
	}
	return classifyError(err)
}

func (b *bucketBackup) storeContent(ctx context.Context, s *step, v contents.Version, body io.ReadCloser) (err error) {
	s.saved = &record{Version: v}
	if !v.Marker {
		s.saved.Content, err = b.writer.WriteContent(ctx, countingReader{body, b.Progress}, v.Size)
	}
	return classifyError(err)
}

// readReplacement saves the version that has replaced a key's current one since the listing.
func (b *bucketBackup) readReplacement(ctx context.Context, s *step) error {
	for range overwritesMax {
		v, body, err := b.source.ReadCurrent(ctx, s.listed.Key)
		s.saved, s.newest = nil, &v.Write
		if isGone(err) {
			s.newest = new("")
			return nil
		} else if err != nil {
			return err
		}
		// An older version has its own step, except that a null version can replace one with a later timestamp.
		if v.Write >= s.listed.Write || v.ID == s.listed.ID {
			err = b.storeContent(ctx, s, v, body)
		}
		body.Close()
		if !isGone(err) {
			return err
		}
	}
	return fmt.Errorf("it was overwritten %d times while it was being read", overwritesMax)
}
