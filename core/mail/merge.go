package mail

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/rt"
)

// The limits of the messages that MergeBackup holds in memory and appends at a time. A larger message is a batch of
// its own.
const (
	mergeBatchMessages = 100
	mergeBatchBytes    = 16 << 20
)

// MergeOptions selects the messages that MergeBackup restores.
type MergeOptions struct {
	// Mailbox is the saved mailbox to restore, with its children. The empty name selects all mailboxes.
	Mailbox string
	// FormerPassword is a password or the recovery key from the time of the backup. It is used only if the account
	// lacks the keys of the backup.
	FormerPassword string
	// IncludeDeleted adds the messages that had been deleted before the backup, but were still retained.
	IncludeDeleted bool
}

// MergeResult counts the selected messages of a backup by their outcome.
type MergeResult struct {
	Restored int
	Present  int      // still in their mailbox
	Moved    int      // now in another mailbox outside the trash, and therefore not restored
	Deleted  int      // deleted before the backup, and therefore not restored
	Problems []string // describes the messages and mailboxes that could not be restored
}

// MergeBackup appends the messages that the account lacks from the newest snapshot in an archive, with their dates and
// flags, and creates their mailboxes if necessary. It changes nothing else, so the account can stay in use. A repeated
// call adds only the messages that are still missing, but concurrent calls can each add a copy.
//
// Errors: ErrNoUser or ErrNoMailbox if the snapshot lacks the selection; ErrOtherKeys, ErrDamaged, ErrQuota, ErrLimit.
// The result is valid even after an error.
// Cost: it reads the selected messages that the account still has, since their content may be lost.
// Source: DESIGN.md, "Restoring messages into an account".
func (a *Account) MergeBackup(ctx context.Context, archive Archive, o MergeOptions) (MergeResult, error) {
	saved, err := a.openSavedAccount(ctx, archive, o.FormerPassword)
	if err != nil {
		return MergeResult{}, err
	}
	m := &backupMerge{account: a, saved: saved, groups: map[messageKey]*messageGroup{}}
	selection := NormalizeName(strings.TrimSuffix(o.Mailbox, Separator))
	if err := m.loadSavedMailboxes(ctx, selection, o.IncludeDeleted); err != nil {
		return m.result, err
	}
	if err := m.loadCurrentMailboxes(ctx); err != nil {
		return m.result, fmt.Errorf("read the current mailboxes: %w", err)
	}
	err = rt.Each(ctx, a.env, "mail transfer", transferConcurrency, len(m.selectedGroups),
		func(ctx context.Context, i int) error { return m.matchGroup(ctx, m.selectedGroups[i]) })
	if err != nil {
		return m.result, err
	}

	for _, box := range m.selectedBoxes {
		if err := m.restoreMailbox(ctx, box); err != nil {
			return m.result, err
		}
	}
	return m.result, nil
}

// backupMerge is the state of a call of MergeBackup.
type backupMerge struct {
	account *Account
	saved   *savedAccount
	result  MergeResult

	groups         map[messageKey]*messageGroup
	selectedGroups []*messageGroup
	selectedBoxes  []savedMailbox
}

type savedMailbox struct {
	MailboxInfo
	messages []*messageCopy
}

// messageKey holds the attributes that a message keeps when it is moved or restored.
type messageKey struct {
	date packedDate
	size uint32
}

// messageGroup holds the messages with one messageKey. Only their content can tell them apart.
type messageGroup struct {
	saved, current []*messageCopy
	isSelected     bool // a saved message is in a selected mailbox
}

// messageCopy is a message in a saved or a current mailbox.
type messageCopy struct {
	Message
	mailbox string
	inTrash bool         // set only for current messages
	match   *messageCopy // the counterpart on the other side, or nil
}

// isWithin reports whether a mailbox name is parent or one of its descendants.
func isWithin(name, parent string) bool { return strings.HasPrefix(name+Separator, parent+Separator) }

// loadSavedMailboxes also loads the mailboxes outside the selection, so that a copy which a message already had
// there is not mistaken for a move.
func (m *backupMerge) loadSavedMailboxes(ctx context.Context, selection string, includeDeleted bool) error {
	boxes, err := m.saved.listMailboxes(ctx)
	if err != nil {
		return err
	}
	for _, listing := range boxes {
		isSelected := selection == "" || isWithin(listing.Name, selection)
		isWanted := includeDeleted || !listing.isDeleted
		if listing.err != nil && isSelected && isWanted {
			m.result.Problems = append(m.result.Problems, fmt.Sprintf("%s: %v", listing.Name, listing.err))
		}
		if listing.isDeleted && len(listing.deleted) == 0 {
			continue
		}

		messages := listing.messages
		if includeDeleted {
			messages = append(messages, listing.deleted...)
			sortByUID(messages)
		} else if isSelected {
			m.result.Deleted += len(listing.deleted)
		}

		box := savedMailbox{MailboxInfo: listing.MailboxInfo}
		for _, message := range messages {
			key := messageKey{message.date, message.Size}
			if m.groups[key] == nil {
				m.groups[key] = &messageGroup{}
			}
			g, c := m.groups[key], &messageCopy{Message: message, mailbox: listing.Name}
			g.saved = append(g.saved, c)
			box.messages = append(box.messages, c)
			if isSelected && !g.isSelected {
				g.isSelected = true
				m.selectedGroups = append(m.selectedGroups, g)
			}
		}
		if isSelected {
			m.selectedBoxes = append(m.selectedBoxes, box)
		}
	}
	if len(m.selectedBoxes) == 0 {
		return fmt.Errorf("%w in the backup", ErrNoMailbox)
	}
	return nil
}

func (m *backupMerge) loadCurrentMailboxes(ctx context.Context) error {
	boxes, views, err := m.account.syncAllMailboxes(ctx)
	if err != nil {
		return err
	}
	for i, box := range boxes {
		inTrash := slices.ContainsFunc(boxes, func(parent MailboxInfo) bool {
			return parent.SpecialUse == `\Trash` && isWithin(box.Name, parent.Name)
		})
		for _, message := range views[i].Messages.All() {
			if g := m.groups[messageKey{message.date, message.Size}]; g != nil && g.isSelected {
				g.current = append(g.current, &messageCopy{Message: *message, mailbox: box.Name, inTrash: inTrash})
			}
		}
	}
	return nil
}

// contentHash is the SHA-256 of a message's text.
type contentHash [sha256.Size]byte

// matchGroup pairs the saved messages of a group with readable current ones that have the same text. A saved
// message that gets no match will be restored.
//
// The ID of a message's stored content, its blob, cannot serve for this, because a restored message gets a
// new one. A repeated restore would then add it again.
func (m *backupMerge) matchGroup(ctx context.Context, g *messageGroup) error {
	// A current message whose content is lost or damaged must not count as present, since the backup can
	// replace it. Any other error may be temporary, and ignoring it would create a duplicate.
	hashes := map[BlobID]contentHash{}
	readable := map[contentHash][]*messageCopy{}
	for _, c := range g.current {
		digest := sha256.New()
		err := m.account.readBlob(ctx, c.Blob, digest)
		if errors.Is(err, ErrNoMessage) || isDamaged(err) || isContentLost(err) {
			continue
		} else if err != nil {
			return err
		}
		hash := contentHash(digest.Sum(nil))
		hashes[c.Blob] = hash
		readable[hash] = append(readable[hash], c)
	}
	if len(readable) == 0 {
		return nil
	}

	// Blobs are immutable, so the archive is needed only for those that the account no longer has.
	for _, c := range g.saved {
		if _, ok := hashes[c.Blob]; ok {
			continue
		}
		text, err := m.saved.readMessage(ctx, c.Blob)
		if isDamaged(err) {
			continue // it stays without a match, and appendBatch reports it
		} else if err != nil {
			return err
		}
		hashes[c.Blob] = sha256.Sum256(text)
	}

	// Each current message accounts for only one saved message, so that a user who had two copies gets both
	// back.
	pairIf := func(accepts func(saved, current *messageCopy) bool) {
		for _, saved := range g.saved {
			for _, current := range readable[hashes[saved.Blob]] {
				if saved.match == nil && current.match == nil && accepts(saved, current) {
					saved.match = current
					current.match = saved
				}
			}
		}
	}

	// Messages that are still in their mailbox are paired first. Otherwise one could be taken for the moved
	// copy of another, and the message would be restored to the wrong mailbox.
	pairIf(func(saved, current *messageCopy) bool { return saved.mailbox == current.mailbox })

	// The remaining copies were moved. Clients delete by moving to the trash, so a copy there is about to disappear.
	pairIf(func(_, current *messageCopy) bool { return !current.inTrash })
	return nil
}

// restoreMailbox appends the messages of a saved mailbox that have no match, in their original order.
func (m *backupMerge) restoreMailbox(ctx context.Context, box savedMailbox) error {
	var missing []Message
	for _, c := range box.messages {
		switch {
		case c.match == nil:
			missing = append(missing, c.Message)
		case c.match.mailbox == c.mailbox:
			m.result.Present++
		default:
			m.result.Moved++
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if err := m.account.recreateMailbox(ctx, box.MailboxInfo); err != nil && !errors.Is(err, ErrExists) {
		return err
	}

	for len(missing) > 0 {
		limit := min(len(missing), m.account.env.BatchLimit("mail: messages per restored batch", mergeBatchMessages))
		n, size := 1, int64(missing[0].Size)
		for n < limit && size+int64(missing[n].Size) <= mergeBatchBytes {
			size += int64(missing[n].Size)
			n++
		}
		if err := m.appendBatch(ctx, box.Name, missing[:n]); err != nil {
			return err
		}
		missing = missing[n:]
	}
	return nil
}

// recreateMailbox creates an empty mailbox with the name and subscription of a saved one. It also gets the special use,
// unless another mailbox has taken that over. Errors: ErrExists, ErrLimit.
func (a *Account) recreateMailbox(ctx context.Context, saved MailboxInfo) error {
	return a.updateTree(ctx, func(t *mailboxTree) error {
		use := saved.SpecialUse
		if slices.ContainsFunc(t.Names, func(box MailboxInfo) bool { return box.SpecialUse == use }) {
			use = ""
		}
		if err := t.linkMailbox(saved.Name, MailboxInfo{SpecialUse: use}); err != nil {
			return err
		}
		if saved.Subscribed {
			t.ensureName(saved.Name).Subscribed = true
		}
		return nil
	})
}

// appendBatch copies saved messages to a mailbox. It reports and skips those that are damaged or too big.
func (m *backupMerge) appendBatch(ctx context.Context, mailbox string, batch []Message) error {
	a := m.account
	texts, problems := make([][]byte, len(batch)), make([]error, len(batch))
	err := a.transferEach(ctx, len(batch), func(ctx context.Context, i int) (err error) {
		texts[i], err = m.saved.readMessage(ctx, batch[i].Blob)
		if err == nil {
			err = checkMessageSize(texts[i], a.config.MessageMax)
		}
		if isDamaged(err) || errors.Is(err, ErrTooBig) {
			problems[i], err = err, nil
		}
		return err
	})
	if err != nil {
		return err
	}

	var list []MessageToAppend
	for i, message := range batch {
		if err := problems[i]; err != nil {
			m.result.Problems = append(m.result.Problems, fmt.Sprintf("%s, UID %d: %v", mailbox, message.UID, err))
			continue
		}
		flags := message.Flags.Apply(RemoveFlags, Deleted) // or the next EXPUNGE would remove it again
		list = append(list, MessageToAppend{Bytes: texts[i], Flags: flags, Date: message.Date()})
	}
	if len(list) == 0 {
		return nil
	}
	_, uids, err := a.Append(ctx, mailbox, list...)
	m.result.Restored += len(uids)
	return err
}
