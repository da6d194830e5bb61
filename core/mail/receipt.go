package mail

import (
	"context"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

const (
	// receiptPartition holds the receipts of a user: items that record, in Unix seconds, when something was
	// done that must not be repeated soon. Their sort keys are hashes.
	receiptPartition = "receipts"
	// deliveryReceiptPrefix starts the sort key of a receipt for a message to a shared alias.
	deliveryReceiptPrefix = "message/"
	// receiptMaxAge is the age at which a receipt is deleted. It exceeds vacationInterval, and the five days
	// for which mail servers retry.
	receiptMaxAge = 14 * 24 * time.Hour
)

var kindReceipt = codec.Register(0x97, 1, "mail receipt")

func (u *user) hasReceipt(ctx context.Context, key string) (bool, error) {
	found, err := u.bucket.readBatch(ctx, itemSearch(receiptPartition, key))
	return err == nil && firstLiveValue(found[0]...) != nil, err
}

// writeReceipt creates a receipt unless it exists.
func (u *user) writeReceipt(ctx context.Context, key string) error {
	return u.bucket.updateItem(ctx, receiptPartition, key, func(old []byte) ([]byte, error) {
		if old != nil {
			return old, nil
		}
		return codec.Seal(kindReceipt, 1, u.env.Wall().Unix())
	})
}

// deleteOldReceipts deletes the receipts older than receiptMaxAge. One that is renewed concurrently survives.
func (u *user) deleteOldReceipts(ctx context.Context) error {
	found, err := u.bucket.readBatch(ctx, client.Search{PK: receiptPartition})
	if err != nil {
		return err
	}
	var list []client.BatchWrite
	for _, item := range found[0] {
		at, err := decodeUnencrypted[int64](firstLiveValue(item), kindReceipt)
		isExpired := err == nil && at < u.config.ConfirmedDate().Add(-receiptMaxAge).Unix()
		if isDamaged(err) || isExpired {
			list = append(list, client.BatchWrite{PK: receiptPartition, SK: item.SortKey, Token: &item.Token})
		}
	}
	return u.bucket.insertAll(ctx, list)
}
