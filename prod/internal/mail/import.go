package mail

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/mail"
)

// An import batch ends after batchMessages messages or once it reaches batchBytes.
const (
	batchMessages = 200
	batchBytes    = 16 << 20
)

// Importer copies the mailboxes of an ImportSource into an account, preserving dates, flags and
// subscriptions. It adds only missing messages that no earlier run has imported, and never changes or deletes
// any, so it is safe to run repeatedly.
type Importer struct {
	From       *ImportSource
	To         *mail.Account
	MessageMax int64 // the destination store's maximum message size
	CopyAbsent bool  // ignore the receipts of earlier runs
	// Copied counts the messages copied so far, for progress reporting.
	Copied atomic.Int64

	receipts map[mail.ImportReceipt]bool // of earlier runs
	cutoff   time.Time                   // the end of the imports that have left no receipts, or zero
}

// ImportResult reports the outcome of importing one source mailbox.
type ImportResult struct {
	Source   string `json:"source"`
	Mailbox  string `json:"mailbox"`
	Messages int    `json:"messages"` // number of messages in the source mailbox
	Present  int    `json:"present"`  // number already in the destination, or imported earlier
	Copied   int    `json:"copied"`
	Bytes    int64  `json:"bytes"` // total size of the copied messages
	// Absent counts the messages that were not copied, because an import without receipts may have done so before.
	Absent int `json:"absent,omitempty"`
	// DroppedKeywords lists the keywords that exceeded a limit. Their messages were copied without them.
	DroppedKeywords []string `json:"dropped_keywords,omitempty"`
	// Errors explains why the remaining messages were not copied.
	Errors []string `json:"faults,omitempty"`
}

// Run imports all mailboxes. A failure in one mailbox is recorded in its result and does not stop the others.
func (im *Importer) Run(ctx context.Context) (all []ImportResult, err error) {
	boxes, err := im.From.listMailboxes()
	if err != nil {
		return nil, fmt.Errorf("list source mailboxes: %w", err)
	}
	if im.receipts, err = im.To.ListImportReceipts(ctx); err != nil {
		return nil, err
	}
	if err := im.loadCutoff(ctx, boxes); err != nil {
		return nil, err
	}
	if im.CopyAbsent {
		im.receipts = nil
	}
	for _, box := range boxes {
		r := ImportResult{Source: box.sourceName, Mailbox: mail.NormalizeName(box.localName)}
		if err := im.importMailbox(ctx, box, &r); err != nil {
			r.Errors = append(r.Errors, err.Error())
		}
		if r.Absent > 0 {
			r.Errors = append(r.Errors, fmt.Sprintf("messages that are absent here, and may have been moved or deleted "+
				"since an import of which there is no record: %d. --copy-absent copies them", r.Absent))
		}
		all = append(all, r)
	}
	return all, ctx.Err()
}

// ensureMailbox finds or creates the destination for a source mailbox. A special-use mailbox maps to the
// local mailbox with the same attribute, such as "Sent Items" to Sent. Without mayCreate, the result can be zero.
func (im *Importer) ensureMailbox(ctx context.Context, box sourceMailbox, mayCreate bool) (mail.MailboxInfo, error) {
	existing, err := im.To.Mailboxes(ctx)
	if err != nil {
		return mail.MailboxInfo{}, err
	}

	existing = slices.DeleteFunc(existing, func(i mail.MailboxInfo) bool { return i.UIDValidity == 0 })
	at := slices.IndexFunc(existing, func(i mail.MailboxInfo) bool {
		return box.specialUse != "" &&
			i.SpecialUse == box.specialUse
	})
	if at < 0 {
		name := mail.NormalizeName(box.localName)
		at = slices.IndexFunc(existing, func(i mail.MailboxInfo) bool { return i.Name == name })
	}

	var info mail.MailboxInfo
	if at >= 0 {
		info = existing[at]
		box.subscribed = box.subscribed || info.Subscribed
	} else if !mayCreate {
		return info, nil
	} else if info, err = im.To.CreateMailbox(ctx, box.localName, box.specialUse); err != nil {
		return info, err
	}

	if info.Subscribed != box.subscribed {
		err = im.To.Subscribe(ctx, info.Name, box.subscribed)
	}
	return info, err
}

// dateAndSize is a message's internal date and size, which both servers can list without reading its content.
type dateAndSize struct{ seconds, size int64 }

func (m sourceMessage) dateAndSize() dateAndSize { return dateAndSize{m.date.Unix(), m.size} }

// receiptFor returns the receipt of a message in a source mailbox, or that of the mailbox for the zero message. It
// leaves out the server, whose name often changes during a move.
func receiptFor(mailbox string, m sourceMessage) mail.ImportReceipt {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %d %d %d", mailbox, m.uid, m.date.Unix(), m.size))
	return mail.ImportReceipt(sum[:])
}

// importMailbox copies the missing messages of one source mailbox and records the outcome in r.
func (im *Importer) importMailbox(ctx context.Context, box sourceMailbox, r *ImportResult) error {
	list, count, err := im.From.listMessages(box.sourceName)
	if err != nil {
		return err
	}
	r.Messages = max(count, len(list))
	if len(list) < count {
		r.Errors = append(r.Errors, fmt.Sprintf("the source listed only %d of its %d messages", len(list), count))
	}

	// An imported message stays in the list if it resembles a new one, which could otherwise be taken for its copy.
	hasNew := map[dateAndSize]bool{}
	for _, m := range list {
		hasNew[m.dateAndSize()] = hasNew[m.dateAndSize()] || !im.receipts[receiptFor(r.Source, m)]
	}
	listed := len(list)
	list = slices.DeleteFunc(list, func(m sourceMessage) bool { return !hasNew[m.dateAndSize()] })
	r.Present = listed - len(list)
	if len(list) == 0 && im.receipts[receiptFor(r.Source, sourceMessage{})] {
		return nil // the user may have deleted or renamed the mailbox
	}

	isNew := func(m sourceMessage) bool { return !im.mayBeRemoved(m) }
	info, err := im.ensureMailbox(ctx, box, len(list) == 0 || slices.ContainsFunc(list, isNew))
	if err != nil {
		return err
	}
	if info.Name == "" {
		r.Absent = len(list)
		return nil
	}

	r.Mailbox = info.Name
	views, err := im.To.SyncMailboxes(ctx, []mail.MailboxInfo{info})
	if err != nil {
		return err
	}

	// Messages are grouped by date and size, so that only those with a possible match need to be read and
	// hashed.
	existing := existingMessages{
		account:  im.To,
		unhashed: map[dateAndSize][]mail.BlobID{},
		sums:     map[messageFingerprint]int{},
		keywords: views[0].Keywords,
	}
	for _, m := range views[0].Messages.All() {
		o := dateAndSize{m.Date().Unix(), int64(m.Size)}
		existing.unhashed[o] = append(existing.unhashed[o], m.Blob)
	}
	if err := im.To.AddImportReceipts(ctx, []mail.ImportReceipt{receiptFor(r.Source, sourceMessage{})}); err != nil {
		return err
	}

	for len(list) > 0 {
		n, size := 0, int64(0)
		for ; n < min(len(list), batchMessages) && size < batchBytes; n++ {
			size += list[n].size
		}
		if err := im.importBatch(ctx, list[:n], &existing, r); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// importBatch downloads the listed messages and appends any that the destination mailbox does not have. It
// stores their receipts last: after an interruption, the next run finds the messages and stores them.
func (im *Importer) importBatch(ctx context.Context, list []sourceMessage, existing *existingMessages,
	r *ImportResult) error {
	bodies, err := im.From.fetchMessages(list, im.MessageMax+1)
	if err != nil {
		return err
	}

	var missing []mail.MessageToAppend
	var receipts []mail.ImportReceipt
	var size int64
	for _, m := range list {
		body := bodies[m.uid]
		present, err := existing.consumeMatch(ctx, dateAndSize{m.date.Unix(), int64(len(body))}, body)
		switch {
		case err != nil:
			return err
		case present || im.receipts[receiptFor(r.Source, m)]:
			r.Present++
			receipts = append(receipts, receiptFor(r.Source, m))
		case im.mayBeRemoved(m):
			r.Absent++
		case body == nil:
			r.Errors = append(r.Errors, fmt.Sprintf("UID %d: the source did not return the message", m.uid))
		case int64(len(body)) > im.MessageMax:
			r.Errors = append(r.Errors, fmt.Sprintf("UID %d: larger than mail.max_message_size", m.uid))
		default:
			missing = append(missing, mail.MessageToAppend{Bytes: body, Flags: m.flags, Date: m.date})
			size += int64(len(body))
			receipts = append(receipts, receiptFor(r.Source, m))
		}
	}

	if len(missing) == 0 {
		return im.To.AddImportReceipts(ctx, receipts)
	}
	kept, dropped := mail.LimitKeywords(existing.keywords, missing)
	existing.keywords, r.DroppedKeywords = kept, mail.FlagsOf(append(r.DroppedKeywords, dropped...)...).List()
	if _, _, err := im.To.Append(ctx, r.Mailbox, missing...); err != nil {
		return err
	}

	r.Copied, r.Bytes = r.Copied+len(missing), r.Bytes+size
	im.Copied.Add(int64(len(missing)))
	return im.To.AddImportReceipts(ctx, receipts)
}

// existingMessages indexes the messages that the destination mailbox held before the import, for duplicate
// detection.
type existingMessages struct {
	account  *mail.Account
	unhashed map[dateAndSize][]mail.BlobID
	sums     map[messageFingerprint]int // counts of the hashed messages not yet matched
	keywords []string                   // of the mailbox, including those imported so far
}

// messageFingerprint identifies a message by its date, size and SHA-256.
type messageFingerprint struct {
	dateAndSize
	sum [sha256.Size]byte
}

// consumeMatch reports whether the destination mailbox has a message with the same date and content. Each
// existing message matches at most once.
func (em *existingMessages) consumeMatch(ctx context.Context, o dateAndSize, body []byte) (bool, error) {
	for blobs := range slices.Chunk(em.unhashed[o], batchMessages) {
		summaries, err := em.account.Summaries(ctx, blobs)
		if err != nil {
			return false, err
		}
		for _, s := range summaries {
			if s == nil {
				return false, errors.New("a message in the destination mailbox is damaged; run granary mail " +
					"check ADDRESS")
			}
			sum := sha256.New()
			if err := em.account.ReadMessage(ctx, s, sum); err != nil {
				return false, err
			}
			em.sums[messageFingerprint{o, [sha256.Size]byte(sum.Sum(nil))}]++
		}
	}

	delete(em.unhashed, o)
	c := messageFingerprint{o, sha256.Sum256(body)}
	if em.sums[c] == 0 {
		return false, nil
	}
	em.sums[c]--
	return true, nil
}
