package mail

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"granary/core/mail"
)

// An import leaves no receipts below feature level 8, and a restore voids them. A message that such an import has
// copied, and that the user has removed, then looks like one that has yet to be copied.

// cutoffPrefix starts the receipt that holds the result of findUnrecordedImport, in Unix seconds.
const cutoffPrefix = "cutoff\x00\x00"

// loadCutoff sets im.cutoff. Only the first run with receipts can determine it, because later ones would take their
// predecessors' copies for those of an unrecorded import.
func (im *Importer) loadCutoff(ctx context.Context, boxes []sourceMailbox) (err error) {
	for r := range im.receipts {
		if seconds, ok := bytes.CutPrefix(r[:], []byte(cutoffPrefix)); ok {
			im.cutoff = time.Unix(int64(binary.BigEndian.Uint64(seconds)), 0)
			return nil
		}
	}
	if im.cutoff, err = im.findUnrecordedImport(ctx, boxes); err != nil {
		return err
	}
	receipt := binary.BigEndian.AppendUint64([]byte(cutoffPrefix), uint64(im.cutoff.Unix()))
	return im.To.AddImportReceipts(ctx, []mail.ImportReceipt{mail.ImportReceipt(receipt)})
}

// findUnrecordedImport returns when the account last received a copy of one of the source's messages. The result is
// zero if it has none, or if the user has never removed any mail.
func (im *Importer) findUnrecordedImport(ctx context.Context, boxes []sourceMailbox) (last time.Time, err error) {
	hasRemoved, views, err := im.To.HasRemovedMail(ctx)
	if err != nil || !hasRemoved {
		return last, err
	}
	stored := map[dateAndSize]time.Time{}
	for _, v := range views {
		for _, m := range v.Messages.All() {
			stored[dateAndSize{m.Date().Unix(), int64(m.Size)}] = m.Blob.CreationTime()
		}
	}
	for _, box := range boxes {
		listing, err := im.From.listMessages(box.sourceName)
		if errors.Is(err, errSourceLost) { // the import of the mailbox reports any other error
			return last, err
		}
		for _, m := range listing.messages {
			if at := stored[m.dateAndSize()]; at.After(last) {
				last = at
			}
		}
	}
	return last, ctx.Err()
}

// mayBeRemoved reports whether an unrecorded import may have copied a message that is absent from its mailbox.
func (im *Importer) mayBeRemoved(m sourceMessage) bool {
	return !im.CopyAbsent && !im.cutoff.IsZero() && !m.date.After(im.cutoff)
}
