package mail

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/emersion/go-imap/v2"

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
	// Exclude names the mailboxes that are left out with their children, as the source or the destination spells them.
	Exclude []string
	// Copied counts the messages copied so far, for progress reporting.
	Copied atomic.Int64

	receipts map[mail.ImportReceipt]bool // of earlier runs
	// seen holds the messages of the mailboxes so far, other than Trash and Junk, which a view may not show.
	seen      map[dateAndSize]bool
	hasFailed bool      // a message of those mailboxes has not been copied
	cutoff    time.Time // the end of the imports that have left no receipts, or zero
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
	// IsInterrupted is set if one of the errors may not recur in another run.
	IsInterrupted bool `json:"interrupted,omitempty"`
	// EscapedKeywords lists the keywords in which forbidden characters were replaced, as they are spelled here.
	EscapedKeywords []string `json:"escaped_keywords,omitempty"`
	IsExcluded      bool     `json:"excluded,omitempty"`
}

// Run imports all mailboxes. A failure in one mailbox is recorded in its result and does not stop the others.
func (im *Importer) Run(ctx context.Context) (all []ImportResult, err error) {
	boxes, err := im.From.listMailboxes()
	if err != nil {
		return nil, fmt.Errorf("list source mailboxes: %w", err)
	}
	for _, name := range im.Exclude {
		if !slices.ContainsFunc(boxes, func(box sourceMailbox) bool { return box.isWithin(name) }) {
			return nil, fmt.Errorf("the source has no mailbox %q to exclude", name)
		}
	}
	im.seen, im.hasFailed = map[dateAndSize]bool{}, false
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
		r.IsExcluded = slices.ContainsFunc(im.Exclude, box.isWithin)
		if err := im.importMailbox(ctx, box, &r); err != nil && !r.IsExcluded {
			r.Errors, r.IsInterrupted = append(r.Errors, err.Error()), isTransient(err)
		}
		im.hasFailed = im.hasFailed || len(r.Errors) > 0
		if r.Absent > 0 {
			r.Errors = append(r.Errors, fmt.Sprintf("messages that are absent here, and may have been moved or "+
				"deleted since an import of which there is no record: %d. --copy-absent copies them", r.Absent))
		}
		all = append(all, r)
	}
	return all, ctx.Err()
}

// isWithin reports whether a mailbox has the given name, or is below one that has.
func (box sourceMailbox) isWithin(name string) bool {
	local := mail.NormalizeName(box.localName) + mail.Separator
	return box.sourceName == name || strings.HasPrefix(local, mail.NormalizeName(name)+mail.Separator)
}

// isTransient reports whether another run may get past the error of a mailbox without any other step.
func isTransient(err error) bool {
	isRefused := errors.As(err, new(*imap.Error)) && !errors.Is(err, errSourceLost)
	return !isRefused && !errors.Is(err, mail.ErrQuota) && !errors.Is(err, mail.ErrLimit) &&
		!errors.Is(err, mail.ErrInvalid)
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

// escapedByte matches what escapeKeywords writes.
var escapedByte = regexp.MustCompile(`=[0-9A-F]{2}`)

// listMailbox returns the messages that are to be imported from a mailbox, and records the others in r.
func (im *Importer) listMailbox(ctx context.Context, box sourceMailbox, r *ImportResult) ([]sourceMessage, error) {
	listing, err := im.From.listMessages(box.sourceName)
	if err != nil {
		return nil, err
	}
	counts := map[dateAndSize]int{}
	for _, m := range listing.messages {
		counts[m.dateAndSize()]++
	}

	// Excluding a folder excludes its messages from the views too, but excluding one view leaves the others whole.
	isDiscarded := box.specialUse == string(imap.MailboxAttrTrash) || box.specialUse == string(imap.MailboxAttrJunk)
	standsForMessages := !isDiscarded && (box.view == 0 || !r.IsExcluded)

	// A view shows each message once. If only one of its messages resembles another mailbox's, it is that message.
	var own []sourceMessage
	var shown []mail.ImportReceipt
	for _, m := range listing.messages {
		if box.view == 0 || counts[m.dateAndSize()] > 1 || !im.seen[m.dateAndSize()] {
			own = append(own, m)
		} else if receipt := receiptFor(r.Source, m); !im.receipts[receipt] && !im.hasFailed {
			shown = append(shown, receipt) // the source may later have it only in the view
		}
		if standsForMessages {
			im.seen[m.dateAndSize()] = true
		}
	}

	listed := len(listing.messages) + len(listing.failures)
	r.Messages = max(listing.count, listed)
	if r.IsExcluded {
		return nil, nil
	}
	r.Present = len(listing.messages) - len(own)
	if listed < listing.count {
		r.Errors = append(r.Errors, fmt.Sprintf("the source listed only %d of its %d messages", listed, listing.count))
	}
	for _, uid := range slices.Sorted(maps.Keys(listing.failures)) {
		r.addUnreadable(uid, listing.failures[uid])
	}
	for some := range slices.Chunk(shown, batchMessages) {
		if err := im.To.AddImportReceipts(ctx, some); err != nil {
			return nil, err
		}
	}
	return own, nil
}

// addUnreadable records a message that the source has not sent. cause may be nil.
func (r *ImportResult) addUnreadable(uid imap.UID, cause error) {
	cause = cmp.Or(cause, errors.New("the response is empty"))
	r.Errors = append(r.Errors, fmt.Sprintf("UID %d: the source did not return the message: %v", uid, cause))
}

// importMailbox copies the missing messages of one source mailbox and records the outcome in r.
func (im *Importer) importMailbox(ctx context.Context, box sourceMailbox, r *ImportResult) error {
	list, err := im.listMailbox(ctx, box, r)
	if err != nil {
		return err
	}

	// An imported message stays in the list if it resembles a new one, which could otherwise be taken for its copy.
	hasNew := map[dateAndSize]bool{}
	for _, m := range list {
		hasNew[m.dateAndSize()] = hasNew[m.dateAndSize()] || !im.receipts[receiptFor(r.Source, m)]
	}
	listed := len(list)
	list = slices.DeleteFunc(list, func(m sourceMessage) bool { return !hasNew[m.dateAndSize()] })
	r.Present += listed - len(list)
	wasCreated := im.receipts[receiptFor(r.Source, sourceMessage{})] // the user may have deleted or renamed it since
	if len(list) == 0 && (wasCreated || r.IsExcluded || box.view > 0) {
		return nil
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
	compared := []mail.MailboxInfo{info}
	if box.view > 0 { // its messages can be in any mailbox
		all, err := im.To.Mailboxes(ctx)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(all, func(i mail.MailboxInfo) bool { return i.ID == 0 || i.ID == info.ID })
		compared = append(compared, others...)
	}
	views, err := im.To.SyncMailboxes(ctx, compared)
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
	for _, v := range views {
		for _, m := range v.Messages.All() {
			o := dateAndSize{m.Date().Unix(), int64(m.Size)}
			existing.unhashed[o] = append(existing.unhashed[o], m.Blob)
		}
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
	bodies, failures, err := im.From.fetchMessages(list, im.MessageMax+1)
	if err != nil {
		return err
	}

	var missing []mail.MessageToAppend
	var receipts []mail.ImportReceipt
	var size int64
	for _, m := range list {
		body := bodies[m.uid]
		present, err := existing.consumeMatch(ctx, dateAndSize{m.date.Unix(), int64(len(body))}, body)
		isReturned := len(body) > 0 || (body != nil && m.size == 0)
		switch {
		case err != nil:
			return err
		case im.receipts[receiptFor(r.Source, m)]:
			r.Present++
			continue
		case !isReturned:
			r.addUnreadable(m.uid, failures[m.uid])
			continue
		case present:
			r.Present++
		case im.mayBeRemoved(m):
			r.Absent++
			continue
		case int64(len(body)) > im.MessageMax:
			r.Errors = append(r.Errors, fmt.Sprintf("UID %d: larger than mail.max_message_size", m.uid))
			continue
		default:
			missing = append(missing, mail.MessageToAppend{Bytes: body, Flags: m.flags, Date: m.date})
			size += int64(len(body))
			for _, keyword := range m.flags.List() {
				if escapedByte.MatchString(keyword) && !slices.Contains(r.EscapedKeywords, keyword) {
					r.EscapedKeywords = append(r.EscapedKeywords, keyword)
				}
			}
		}

		// Some servers only estimate sizes, so the copy is kept. Without a receipt, the next run fetches it again.
		if int64(len(body)) < m.size*3/4 {
			r.Errors = append(r.Errors, fmt.Sprintf("UID %d: the source lists %d bytes, but has sent only %d, so the "+
				"copy may be incomplete", m.uid, m.size, len(body)))
		} else {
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
