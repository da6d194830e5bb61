package mail

import (
	"context"

	"granary/core/lib/codec"
)

// WriteNewerRecords stores a flag change with an unknown operation in the log of INBOX, and a receipt with an
// unknown format.
func (a *Account) WriteNewerRecords(ctx context.Context) error {
	r := &logRow{key: conditionalPrefix + "newer", record: logRecord{Op: 200}}
	a.assignStamp(r, 0)
	if err := a.writeRow(ctx, inboxID, r); err != nil {
		return err
	}
	return a.bucket.updateItem(ctx, receiptPartition, "newer", func([]byte) ([]byte, error) {
		return codec.Seal(kindReceipt, 1, map[int]int{1: 1})
	})
}

// NewerReceiptSurvives deletes old receipts, and reports whether that of WriteNewerRecords remains.
func (a *Account) NewerReceiptSurvives(ctx context.Context) (bool, error) {
	if err := a.deleteOldReceipts(ctx); err != nil {
		return false, err
	}
	found, err := a.bucket.readBatch(ctx, itemSearch(receiptPartition, "newer"))
	return err == nil && firstLiveValue(found[0]...) != nil, err
}
