package repository

import (
	"context"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

const (
	// checkPositionBlob is a signedBlob with the checkPosition of an interrupted Check.
	checkPositionBlob     = "granary.checking"
	checkPositionInterval = 5 * time.Minute
	checkPositionLifetime = 7 * 24 * time.Hour
)

// checkPosition records that a Check has found no damage in the packs up to Last that existed when it began.
type checkPosition struct {
	Began time.Time `json:"began"`
	Saved time.Time `json:"saved"`
	Last  blob.ID   `json:"last"`
}

func (p checkPosition) covers(pack blob.Metadata) bool {
	return pack.BlobID != "" && pack.BlobID <= p.Last && pack.Timestamp.Before(p.Began)
}

// loadCheckPosition returns the position of a check that was interrupted recently, or else that of a new one.
func (r *Repository) loadCheckPosition(ctx context.Context) checkPosition {
	var p checkPosition
	now := r.storage.now()
	isValid := r.loadSigned(ctx, signedBlob{checkPositionBlob, r.location}, &p)
	if !isValid || now.Sub(p.Saved).Abs() > checkPositionLifetime {
		return checkPosition{Began: now, Saved: now}
	}
	r.warnf("continuing the interrupted check of %s UTC; the next check reads everything again",
		p.Began.UTC().Format(time.DateTime))
	return p
}

// advanceCheckPosition saves the position from time to time. A failure only makes a later check repeat more.
func (r *Repository) advanceCheckPosition(ctx context.Context, p *checkPosition, intact blob.ID) {
	if r.storage.now().Sub(p.Saved) < checkPositionInterval {
		return
	}
	p.Saved, p.Last = r.storage.now(), max(p.Last, intact)
	_ = r.saveSigned(ctx, signedBlob{checkPositionBlob, r.location}, p)
}
