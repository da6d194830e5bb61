package mail

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"granary/core/mail"
)

// A batch of an import has up to batchMessages, and ends after batchBytes.
const (
	batchMessages = 200
	batchBytes    = 16 << 20
)

// Import copies the mailboxes of a Source into an account, with dates, flags and subscriptions. It adds only
// the messages that a mailbox lacks, so it can be repeated. It changes and deletes no message.
type Import struct {
	From       *Source
	To         *mail.Account
	MessageMax int64 // of the store
	// Copied counts the messages, for a display of progress.
	Copied atomic.Int64
}

// Receipt says what became of a mailbox of the source.
type Receipt struct {
	Source   string `json:"source"`
	Mailbox  string `json:"mailbox"`
	Messages int    `json:"messages"` // at the source
	Present  int    `json:"present"`  // were here already
	Copied   int    `json:"copied"`
	Bytes    int64  `json:"bytes"` // of those copied
	// Faults say why the others were not copied.
	Faults []string `json:"faults,omitempty"`
}

// Run imports all mailboxes. The fault of one is in its receipt, and the others go on.
func (im *Import) Run(ctx context.Context) (all []Receipt, err error) {
	boxes, err := im.From.mailboxes()
	if err != nil {
		return nil, fmt.Errorf("list the mailboxes of the source: %w", err)
	}
	for _, box := range boxes {
		r := Receipt{Source: box.there, Mailbox: box.here}
		if err := im.mailbox(ctx, box, &r); err != nil {
			r.Faults = append(r.Faults, err.Error())
		}
		all = append(all, r)
	}
	return all, ctx.Err()
}

// target finds or creates the mailbox for one of the source. A mailbox with a special use goes to ours of
// that use, such as "Sent Items" to Sent.
func (im *Import) target(ctx context.Context, box sourceMailbox) (mail.Info, error) {
	have, err := im.To.Mailboxes(ctx)
	if err != nil {
		return mail.Info{}, err
	}
	have = slices.DeleteFunc(have, func(i mail.Info) bool { return i.UIDValidity == 0 })
	at := slices.IndexFunc(have, func(i mail.Info) bool { return box.use != "" && i.Use == box.use })
	if at < 0 {
		at = slices.IndexFunc(have, func(i mail.Info) bool { return i.Name == box.here })
	}
	var info mail.Info
	if at >= 0 {
		info = have[at]
		box.subscribed = box.subscribed || info.Subscribed
	} else if info, err = im.To.Create(ctx, box.here, box.use); err != nil {
		return info, err
	}
	if info.Subscribed != box.subscribed {
		err = im.To.Subscribe(ctx, info.Name, box.subscribed)
	}
	return info, err
}

// outline is what a list tells of a message, here and at the source.
type outline struct{ seconds, size int64 }

func (m sourceMessage) outline() outline { return outline{m.date.Unix(), m.size} }

// mailbox imports one mailbox.
func (im *Import) mailbox(ctx context.Context, box sourceMailbox, r *Receipt) error {
	list, count, err := im.From.open(box.there)
	if err != nil {
		return err
	}
	if r.Messages = max(count, len(list)); len(list) < count {
		r.Faults = append(r.Faults, fmt.Sprintf("the source has listed only %d of its %d messages", len(list),
			count))
	}
	info, err := im.target(ctx, box)
	if err != nil {
		return err
	}
	r.Mailbox = info.Name
	views, err := im.To.Status(ctx, []mail.Info{info})
	if err != nil {
		return err
	}
	have := holdings{account: im.To, unread: map[outline][]mail.BlobID{}, sums: map[content]int{}}
	for _, m := range views[0].Messages.All() {
		o := outline{m.Date().Unix(), int64(m.Size)}
		have.unread[o] = append(have.unread[o], m.Blob)
	}
	listed := len(list)
	if list, err = have.mayLack(ctx, views[0].Messages.Slice(), list); err != nil {
		return err
	}
	r.Present = listed - len(list)
	for len(list) > 0 {
		n, size := 0, int64(0)
		for ; n < min(len(list), batchMessages) && size < batchBytes; n++ {
			size += list[n].size
		}
		if err := im.batch(ctx, list[:n], &have, r); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// batch copies those of some messages that the mailbox lacks.
func (im *Import) batch(ctx context.Context, list []sourceMessage, have *holdings, r *Receipt) error {
	bodies, err := im.From.read(list, im.MessageMax+1)
	if err != nil {
		return err
	}
	var fresh []mail.NewMessage
	var size int64
	for _, m := range list {
		body := bodies[m.uid]
		present, err := have.match(ctx, outline{m.date.Unix(), int64(len(body))}, body)
		switch {
		case err != nil:
			return err
		case body == nil:
			r.Faults = append(r.Faults, fmt.Sprintf("UID %d: the source did not send it", m.uid))
		case int64(len(body)) > im.MessageMax:
			r.Faults = append(r.Faults, fmt.Sprintf("UID %d: longer than mail.message_max", m.uid))
		case present:
			r.Present++
		default:
			fresh = append(fresh, mail.NewMessage{Bytes: body, Flags: m.flags, Date: m.date})
			size += int64(len(body))
		}
	}
	if len(fresh) == 0 {
		return nil
	}
	if _, _, err := im.To.Append(ctx, r.Mailbox, fresh...); err != nil {
		return err
	}
	r.Copied, r.Bytes = r.Copied+len(fresh), r.Bytes+size
	im.Copied.Add(int64(len(fresh)))
	return nil
}

// holdings are the messages that a mailbox had before the import.
type holdings struct {
	account *mail.Account
	unread  map[outline][]mail.BlobID
	sums    map[content]int // of those that were read, and not matched yet
}

// content identifies a message.
type content struct {
	outline
	sum [sha256.Size]byte
}

// mayLack leaves out the messages whose outline and Message-ID the mailbox has as often as the source. So a
// repeated import fetches little. The outline alone is not enough: an earlier move may have given all
// messages one date.
func (h *holdings) mayLack(ctx context.Context, here []mail.Message, there []sourceMessage) (
	[]sourceMessage, error) {
	type label struct {
		outline
		id string
	}
	lacking := map[label]int{}
	for _, m := range there {
		lacking[label{m.outline(), m.id}]++
	}
	for part := range slices.Chunk(here, 1000) {
		blobs := make([]mail.BlobID, len(part))
		for i, m := range part {
			blobs[i] = m.Blob
		}
		summaries, err := h.account.Summaries(ctx, blobs)
		if err != nil {
			return nil, err
		}
		for i, s := range summaries {
			if s != nil {
				lacking[label{outline{part[i].Date().Unix(), s.Size}, messageID(s.Header)}]--
			}
		}
	}
	return slices.DeleteFunc(there, func(m sourceMessage) bool {
		return m.id != "" && lacking[label{m.outline(), m.id}] <= 0
	}), nil
}

// match reports whether the mailbox has a message with these bytes and this date. Each matches once.
func (h *holdings) match(ctx context.Context, o outline, body []byte) (bool, error) {
	for blobs := range slices.Chunk(h.unread[o], batchMessages) {
		summaries, err := h.account.Summaries(ctx, blobs)
		if err != nil {
			return false, err
		}
		for _, s := range summaries {
			if s == nil {
				return false, errors.New("a message here is damaged: see granary mail check")
			}
			sum := sha256.New()
			if err := h.account.Read(ctx, s, 0, s.Size, sum); err != nil {
				return false, err
			}
			h.sums[content{o, [sha256.Size]byte(sum.Sum(nil))}]++
		}
	}
	delete(h.unread, o)
	c := content{o, sha256.Sum256(body)}
	if h.sums[c] == 0 {
		return false, nil
	}
	h.sums[c]--
	return true, nil
}
