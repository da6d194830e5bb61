package mail

import (
	"context"
	"fmt"
	"slices"

	"granary/core/api/k2v/client"
)

// importPartition holds the encrypted ImportReceipts of a user. Its items are written once, and never deleted.
const importPartition = "imports"

// ImportReceipt is a hash that identifies a message or mailbox of another server. Once it is stored, an import has
// added that, so its absence from the account is the user's choice.
type ImportReceipt [16]byte

// ListImportReceipts returns the receipts of the account's present generation. Earlier ones are void, because a restore
// or a promotion can bring back a receipt without its message.
func (a *Account) ListImportReceipts(ctx context.Context) (map[ImportReceipt]bool, error) {
	p, err := a.recentProfile(ctx)
	if err != nil {
		return nil, err
	}
	found, err := a.bucket.readBatch(ctx, client.Search{PK: importPartition, Prefix: fmt.Sprintf("%d/", p.Generation)})
	if err != nil {
		return nil, err
	}
	all := map[ImportReceipt]bool{}
	for _, item := range found[0] {
		var receipts []ImportReceipt
		err := a.decryptValue(ctx, importPartition+item.SortKey, firstLiveValue(item), &receipts)
		if err != nil && !isDamaged(err) { // a lost receipt costs at most a duplicate
			return nil, err
		}
		for _, r := range receipts {
			all[r] = true
		}
	}
	return all, nil
}

// AddImportReceipts stores receipts, which must fit into one K2V value. It does nothing until the cluster's upgrade
// allows that.
func (a *Account) AddImportReceipts(ctx context.Context, receipts []ImportReceipt) error {
	if len(receipts) == 0 || a.clusterFormat() < formatConditional {
		return nil
	}
	p, err := a.recentProfile(ctx)
	if err != nil {
		return err
	}
	key := fmt.Sprintf("%d/%x", p.Generation, a.newID())
	sealed, err := a.encryptValue(ctx, importPartition+key, receipts)
	if err != nil {
		return err
	}
	_, err = a.bucket.insertItem(ctx, importPartition, key, "", sealed)
	return err
}

// HasRemovedMail reports whether a message may ever have left one of the account's mailboxes, or a mailbox has been
// deleted. It also returns the views of all mailboxes.
func (a *Account) HasRemovedMail(ctx context.Context) (bool, []*View, error) {
	_, views, err := a.syncAllMailboxes(ctx)
	if err != nil {
		return false, nil, err
	}
	t, err := a.readTree(ctx)
	if err != nil {
		return false, nil, err
	}
	hasGaps := slices.ContainsFunc(views, func(v *View) bool { return int(v.UIDNext)-1 > v.Messages.Len() })
	return hasGaps || int(t.LastID) > len(views), views, nil
}
