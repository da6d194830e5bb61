package repository

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

const (
	// checkPositionBlob has the checkPosition of an interrupted Check as JSON, preceded by its MAC.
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

// signCheckPosition keeps the destination from exempting packs from a check. It includes the location, because the
// position says nothing about a copy of the backup.
func (r *Repository) signCheckPosition(text []byte) []byte {
	mac := hmac.New(sha256.New, r.keys.GetHmacSecret())
	fmt.Fprintf(mac, "%s %q %s", checkPositionBlob, r.location, text)
	return mac.Sum(nil)
}

// loadCheckPosition returns the position of a check that was interrupted recently, or else that of a new one.
func (r *Repository) loadCheckPosition(ctx context.Context) checkPosition {
	var p checkPosition
	now := r.storage.now()
	data, _ := r.storage.readBlob(ctx, checkPositionBlob)
	isValid := len(data) > sha256.Size && hmac.Equal(data[:sha256.Size], r.signCheckPosition(data[sha256.Size:])) &&
		json.Unmarshal(data[sha256.Size:], &p) == nil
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
	if text, err := json.Marshal(p); err == nil {
		_ = r.storage.writeBlob(ctx, checkPositionBlob, append(r.signCheckPosition(text), text...))
	}
}
