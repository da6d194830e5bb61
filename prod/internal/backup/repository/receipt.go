package repository

import (
	"context"
	"slices"
)

// receiptBlob is a signedBlob with the DamageReceipt. It is empty once the receipt is revoked.
const receiptBlob = "granary.reported"

// DamageReceipt records which damage a cluster has been told about. The repository revokes it before the index drops a
// damaged chunk, and whenever it finds other damage. Without a receipt, the caller must report FindDamagedRuns, so
// neither an interruption nor the loss of the receipt itself can hide damage. Source: DESIGN.md, "Reporting damage".
type DamageReceipt struct {
	Cluster   string        `json:"cluster,omitempty"`    // the ID of that cluster; empty if there is no damage
	LostFiles map[RunID]int `json:"lost_files,omitempty"` // DamagedRun.Count of each damaged run
	// IsReviewDue is set if a round of verification has ended since the receipt was saved.
	IsReviewDue bool `json:"review_due,omitempty"`
}

// Covers reports whether the receipt accounts for all of the given damage.
func (d DamageReceipt) Covers(damaged []DamagedRun) bool {
	return !slices.ContainsFunc(damaged, func(run DamagedRun) bool { return run.Count > d.LostFiles[run.Run.ID] })
}

// LoadDamageReceipt returns false if the receipt is revoked, missing or unreadable.
func (r *Repository) LoadDamageReceipt(ctx context.Context) (d DamageReceipt, ok bool) {
	ok = r.loadSigned(ctx, signedBlob{id: receiptBlob}, &d)
	return d, ok
}

// SaveDamageReceipt records that the cluster with the given ID has heard of the result of FindDamagedRuns.
func (r *Repository) SaveDamageReceipt(ctx context.Context, cluster string, damaged []DamagedRun) error {
	d := DamageReceipt{Cluster: cluster, LostFiles: map[RunID]int{}}
	for _, run := range damaged {
		d.LostFiles[run.Run.ID] = run.Count
	}
	r.isReceiptRevoked.Store(false)
	return r.saveSigned(ctx, signedBlob{id: receiptBlob}, d)
}

func (r *Repository) revokeReceipt(ctx context.Context) error {
	if r.isReceiptRevoked.Load() {
		return nil
	}
	err := r.storage.writeBlob(ctx, receiptBlob, nil)
	r.isReceiptRevoked.Store(err == nil)
	return err
}

// revokeOutdatedReceipt takes the damage of all runs that remain. It also revokes a receipt whose damage is gone,
// because the cluster's warning ends then, and must be raised again if the same damage returns.
func (r *Repository) revokeOutdatedReceipt(ctx context.Context, damaged []DamagedRun) error {
	d, _ := r.LoadDamageReceipt(ctx)
	isRepaired := len(damaged) == 0 && len(d.LostFiles) > 0
	if isRepaired || !d.Covers(damaged) {
		return r.revokeReceipt(ctx)
	}
	return nil
}

// requestReview sets DamageReceipt.IsReviewDue.
func (r *Repository) requestReview(ctx context.Context) error {
	d, ok := r.LoadDamageReceipt(ctx)
	if !ok {
		return nil // a review is due anyway
	}
	d.IsReviewDue = true
	return r.saveSigned(ctx, signedBlob{id: receiptBlob}, d)
}
