package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"

	s3client "granary/core/s3/client"
)

// CheckReport is the result of Check.
type CheckReport struct {
	Runs     int
	Bytes    int64    // the size of the packs that were read
	Problems []string // one for each missing or changed file of the destination
	Damaged  []DamagedRun
	// IsUnrecorded is set if damaged packs could not be noted at the destination, so the next run will not know them.
	IsUnrecorded bool
}

// DamagedRun lists the files of a run that cannot be restored.
type DamagedRun struct {
	Run   Run
	Count int
	Paths []string // the first 100; an unreadable folder ends with a slash, and counts as one
}

// Check reads and authenticates everything in the repository, and verifies that each run has all of its content. If it
// can write, it repairs the keys and the index, and notes damaged packs for the next run to replace. progress may be
// nil.
//
// Errors: ErrDamaged and ErrNoRuns, with a valid report. Any other error means that the check is unfinished.
func (r *Repository) Check(ctx context.Context, progress func(doneBytes, totalBytes int64)) (CheckReport, error) {
	if err := r.repairIndex(ctx, true); err != nil {
		return CheckReport{}, err
	}
	report := CheckReport{Problems: slices.Clone(r.badCopies)}
	lost, err := r.checkPacks(ctx, &report, progress)
	saveErr := r.saveSuspects(ctx)
	r.noteRepair(saveErr)
	report.IsUnrecorded = saveErr != nil
	if err == nil {
		err = r.checkRuns(ctx, &report, lost)
	}
	if err != nil {
		return report, err
	}
	r.noteRepair(r.revokeOutdatedReceipt(ctx, report.Damaged))
	r.noteRepair(r.ensureRecordCopies(ctx))
	if report.Runs == 0 {
		err = ErrNoRuns
	}
	if len(report.Problems)+len(report.Damaged) > 0 {
		return report, errors.Join(err, ErrDamaged, r.refusal)
	}
	return report, cmp.Or(r.refusal, err)
}

// checkPacks verifies every live chunk, and returns those that are unreadable.
func (r *Repository) checkPacks(ctx context.Context, report *CheckReport,
	progress func(int64, int64)) (map[content.ID]bool, error) {
	listed, err := r.storage.listPrefixes(ctx, content.PackBlobIDPrefixes...)
	if err != nil {
		return nil, err
	}
	packs, err := r.groupChunks(ctx, func(content.Info) bool { return true })
	if err != nil {
		return nil, err
	}
	position := r.loadCheckPosition(ctx)
	maps.DeleteFunc(packs, func(pack blob.ID, _ []packedChunk) bool { return position.covers(listed[pack]) })
	var total int64
	for pack := range packs {
		total += listed[pack].Length
	}
	lost := map[content.ID]bool{}
	for _, pack := range slices.Sorted(maps.Keys(packs)) {
		d, err := r.confirmDamage(ctx, pack, packs[pack])
		if err != nil {
			// A bad sector must not hide the state of the other packs, but an outage ends the check.
			if !r.isReachable(ctx) {
				return nil, err
			}
			if r.noteRefusal(pack, err) {
				continue
			}
			d.problem = fmt.Sprintf("is unreadable: %v", explainUnreadable(err))
			for _, c := range packs[pack] {
				d.lost[c.id] = true
			}
		}
		if d.problem != "" {
			r.suspects[pack] = true
			report.Problems = append(report.Problems, r.storage.backend.path(pack)+" "+d.problem)
		}
		maps.Copy(lost, d.lost)
		if len(r.suspects) == 0 && r.refusal == nil { // a check that continues must find the damage again
			r.advanceCheckPosition(ctx, &position, pack)
		}
		report.Bytes += listed[pack].Length
		if progress != nil {
			progress(report.Bytes, total)
		}
	}
	if position.Last != "" {
		r.noteRepair(r.storage.removeBlob(ctx, checkPositionBlob))
	}
	return lost, nil
}

// isReachable follows a failed read, and distinguishes an unreadable file from an outage.
func (r *Repository) isReachable(ctx context.Context) bool {
	_, err := r.storage.readBlob(ctx, keysBlob)
	if err != nil {
		_, err = r.storage.readBlob(ctx, keysCopyBlob)
	}
	return err == nil
}

// isRefusal reports whether the provider will not serve a file, for example because it is archived. That says nothing
// about its content.
func isRefusal(err error) bool {
	e, ok := errors.AsType[*s3client.Error](err)
	isDenied := ok && (e.Status == http.StatusForbidden || e.Status == http.StatusBadRequest)
	return isDenied && s3client.IsPermanentError(err)
}

// noteRefusal reports whether err is a refusal, and keeps the first one.
func (r *Repository) noteRefusal(pack blob.ID, err error) bool {
	if isRefusal(err) && r.refusal == nil {
		r.refusal = fmt.Errorf("the destination refuses to serve files that a restore needs: %w", err)
		r.refused = pack
	}
	return isRefusal(err)
}

// Refusal returns the reason why a verification has passed over files of the backup, or nil.
func (r *Repository) Refusal() error { return r.refusal }

func explainUnreadable(err error) error {
	if isRefusal(err) {
		return err
	}
	return fmt.Errorf("%w; if that persists, move the file out of the backup", err)
}

func (r *Repository) checkRuns(ctx context.Context, report *CheckReport, lost map[content.ID]bool) error {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return err
	}
	missingPacks := map[blob.ID]bool{}
	walker := treeWalker{
		r: r,
		visit: func(id content.ID) error {
			if lost[id] {
				return ErrDamaged
			}
			_, err := r.probeChunk(ctx, id, missingPacks)
			if errors.Is(err, ErrDamaged) {
				lost[id] = true
			}
			return err
		},
	}
	for _, run := range c.runs {
		damage, err := walker.walkRun(ctx, run)
		if err != nil {
			return err
		}
		report.Runs++
		if damage.Count > 0 {
			report.Damaged = append(report.Damaged, damage)
		}
	}
	return nil
}

// probeChunk returns ErrDamaged unless a chunk is live, or is deleted but still readable, as it is when a missing pack
// has returned. missingPacks saves repeated requests.
func (r *Repository) probeChunk(ctx context.Context, id content.ID,
	missingPacks map[blob.ID]bool) (deleted bool, err error) {
	info, err := r.contents.ContentInfo(ctx, id)
	isInMissingPack := info.Deleted && missingPacks[info.PackBlobID]
	if errors.Is(err, content.ErrContentNotFound) || isInMissingPack {
		return true, ErrDamaged
	}
	if err != nil {
		return false, err
	}
	if !info.Deleted {
		return false, nil
	}
	_, err = r.storage.blobSize(ctx, info.PackBlobID)
	missingPacks[info.PackBlobID] = errors.Is(err, blob.ErrBlobNotFound)
	_, err = r.readChunk(ctx, id)
	return true, err
}
