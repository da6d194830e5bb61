package repository

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

// ensureRecordCopies saves the record of each run again that is in only one pack. That happens after damage, after an
// interrupted commit, and when the kopia program merges all records, which it does even to list them.
func (r *Repository) ensureRecordCopies(ctx context.Context) error {
	records, err := r.findRecords(ctx, snapshotType)
	if err != nil {
		return err
	}
	if r.storage.readOnly || r.repairErr != nil {
		return nil // the destination cannot be repaired
	}

	packs := map[string][]blob.ID{} // by the ID of the record
	for chunk, stored := range r.records {
		info, err := r.contents.ContentInfo(ctx, chunk)
		if errors.Is(err, content.ErrContentNotFound) || info.Deleted {
			continue
		} else if err != nil {
			return err
		}
		for _, rec := range stored {
			if !slices.Contains(packs[rec.ID], info.PackBlobID) {
				packs[rec.ID] = append(packs[rec.ID], info.PackBlobID)
			}
		}
	}

	for _, rec := range records {
		if len(packs[rec.ID]) != 1 {
			continue
		}
		// The copy must differ from all earlier ones, including a damaged one, or it would be deduplicated.
		rec.Modified = rec.Modified.Add(time.Microsecond + rand.N(time.Millisecond))
		if err := r.saveRecords(ctx, rec); err != nil {
			return err
		}
	}
	return nil
}
