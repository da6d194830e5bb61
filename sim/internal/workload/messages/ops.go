package messages

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/mail"
	"granary/sim/check"
	"granary/sim/world"
)

// flags are the message flags that clients change.
var flags = []string{mail.Seen, mail.Flagged, "$" + plaintextMarker}

// idleDuration is the duration of an Idle step.
const idleDuration = 3 * time.Second

// executeStep runs one step in the session.
func (s *session) executeStep(step Step) error {
	r := rand.New(rand.NewPCG(s.World.Sched.Seed(), uint64(step.ID)))
	switch step.Kind {
	case Deliver:
		return s.deliverMessage(drawMessageSize(r, step.ID, 0))
	case File:
		return s.deliverWithTopic(r, step)
	case Password:
		return s.changePassword(step)
	case Logout:
		s.logout()
		return nil
	}
	if err := s.login(); err != nil {
		return err
	}
	switch step.Kind {
	case Append:
		return s.appendMessages(r, step)
	case Rule:
		return s.addRule(r, step)
	case Status:
		return s.recordAllViews()
	case Create, Rename, Delete, Restore:
		return s.executeMailboxStep(step)
	}
	err := s.executeSelected(r, step)
	if errors.Is(err, mail.ErrNoMailbox) {
		s.closeMailbox()
	}
	return err
}

// executeSelected runs a step that needs a selected mailbox.
func (s *session) executeSelected(r *rand.Rand, step Step) error {
	v, op, err := s.fetchView(step.Box, step.Stale)
	if err != nil {
		return err
	}
	list, uids := pickMessages(r, v)
	switch {
	case step.Kind == Idle:
		return s.idleMailbox(v)
	case len(list) == 0:
		return nil
	case step.Kind == Sync:
		newest := v.Messages.Slice()[max(0, v.Messages.Len()-3):]
		if err := s.verifyContent(newest, op.Fresh); err != nil || step.ID%4 != 0 {
			return err
		}
		s.verifyIndex(newest)
		return nil
	case step.Kind == Store:
		return s.storeFlags(r, op, list, uids)
	case step.Kind == StoreIf:
		return s.toggleFlagIfUnchanged(op, list[0])
	case step.Kind == Expunge:
		op.Kind = check.MailExpunge
		begun := s.beginOp(op, list...)
		_, err := s.box.Expunge(s.ctx, uids)
		return s.endOp(begun, err)
	case step.Kind == Copy || step.Kind == Move:
		return s.copyOrMove(step, op, list[:min(len(list), textsPerStep)])
	}
	panic(fmt.Sprintf("there is no step %q", step.Kind))
}

func (s *session) deliverMessage(text int) error {
	op := s.beginOp(s.newOp(check.MailAdd, s.inbox), mail.Message{Size: uint32(text)})
	to, err := s.server.Recipient(s.ctx, world.MailAddress)
	if err != nil {
		return err
	}
	return s.endOp(op, to.Deliver(s.ctx, messageContent(text)))
}

func drawFlags(r *rand.Rand) mail.Flags {
	return mail.FlagsOf(flags[r.IntN(len(flags))], flags[r.IntN(2)])
}

func (s *session) appendMessages(r *rand.Rand, step Step) error {
	var list []mail.Message
	var news []mail.MessageToAppend
	for k := range 1 + r.IntN(textsPerStep)*r.IntN(2) {
		m := mail.Message{Size: uint32(drawMessageSize(r, step.ID, k)), Flags: drawFlags(r)}
		list = append(list, m)
		news = append(news, mail.MessageToAppend{Bytes: messageContent(int(m.Size)), Flags: m.Flags})
	}
	return s.recordAdd(step.Box, list, func() (mail.MailboxInfo, []mail.UID, error) {
		return s.account.Append(s.ctx, step.Box, news...)
	})
}

// recordAdd calls f, which adds messages to the named mailbox, and records the operation in the history.
func (s *session) recordAdd(name string, list []mail.Message, f func() (mail.MailboxInfo, []mail.UID, error)) error {
	op := s.beginOp(s.newOp(check.MailAdd, mail.MailboxInfo{Name: name}), list...)
	for i := range op.Messages {
		op.Messages[i].UID = 0
	}
	info, uids, err := f()
	if err != nil {
		return err
	}
	op.Box, op.Validity = uint64(info.ID), info.UIDValidity
	for i := range op.Messages {
		op.Messages[i].UID = uint32(uids[i])
	}
	return s.endOp(op, nil)
}

// copyOrMove copies or moves messages to step.To.
func (s *session) copyOrMove(step Step, op check.MailOp, list []mail.Message) error {
	if step.Kind == Copy {
		return s.recordAdd(step.To, list, func() (mail.MailboxInfo, []mail.UID, error) {
			return s.account.Copy(s.ctx, step.To, list)
		})
	}
	op.Kind = check.MailMove
	return s.endOp(s.beginOp(op, list...), s.recordAdd(step.To, list, func() (mail.MailboxInfo, []mail.UID, error) {
		return s.account.Move(s.ctx, s.box, step.To, list)
	}))
}

// flagChangeOp returns op as the history entry of a flag change.
func flagChangeOp(op check.MailOp, how mail.FlagOp, with mail.Flags) check.MailOp {
	op.Kind, op.Set = check.MailStore, with.List()
	switch how {
	case mail.RemoveFlags:
		op.Set, op.Clear = nil, op.Set
	case mail.ReplaceFlags:
		op.Clear = slices.DeleteFunc(slices.Clone(flags), with.Has)
	}
	return op
}

func (s *session) storeFlags(r *rand.Rand, op check.MailOp, list []mail.Message, uids mail.UIDSet) error {
	how, with := []mail.FlagOp{mail.AddFlags, mail.RemoveFlags, mail.ReplaceFlags}[r.IntN(3)], drawFlags(r)
	begun := s.beginOp(flagChangeOp(op, how, with), list...)
	v, err := s.box.StoreFlags(s.ctx, uids, how, with)
	if s.endOp(begun, err) == nil {
		s.recordAndCacheView(s.newOp(check.MailView, s.info), v, s.id)
	}
	return err
}

// toggleFlagIfUnchanged toggles a message's Flagged flag, provided that the message's ModSeq is unchanged.
func (s *session) toggleFlagIfUnchanged(op check.MailOp, m mail.Message) error {
	how := mail.AddFlags
	if m.Flags.Has(mail.Flagged) {
		how = mail.RemoveFlags
	}
	op.Conditional = true
	begun := s.beginOp(flagChangeOp(op, how, mail.Flagged), m)
	v, modified, err := s.box.StoreFlagsIfUnchanged(s.ctx, mail.UIDSet{}.Add(m.UID), how, mail.Flagged, m.ModSeq)
	if err != nil {
		return err
	}
	if _, there := v.Messages.Find(m.UID); len(modified) > 0 || !there {
		s.server.env.Sometimes("a conditional change of flags was refused", true)
		begun.Messages = nil
	}
	return s.endOp(begun, nil)
}

// idleMailbox follows the changes of the selected mailbox for idleDuration, like IMAP IDLE.
func (s *session) idleMailbox(v *mail.View) (err error) {
	ctx, cancel := s.server.env.WithTimeout(s.ctx, idleDuration)
	defer cancel()
	for ctx.Err() == nil {
		if v, err = s.box.WaitForChange(ctx, v); err == nil {
			s.recordAndCacheView(s.newOp(check.MailView, s.info), v, s.id)
		} else if ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// recordAllViews fetches and records a view of every mailbox.
func (s *session) recordAllViews() error {
	call := s.History.Tick()
	boxes, err := s.listMailboxes()
	if err != nil {
		return err
	}
	views, err := s.account.SyncMailboxes(s.ctx, boxes)
	if err != nil {
		return err
	}
	for i, v := range views {
		op := s.newOp(check.MailView, boxes[i])
		op.Call, op.Fresh = call, true
		s.recordAndCacheView(op, v, 0)
	}
	return nil
}

// listMailboxes returns the mailboxes that the workload uses.
func (s *session) listMailboxes() ([]mail.MailboxInfo, error) {
	boxes, err := s.account.Mailboxes(s.ctx)
	return slices.DeleteFunc(boxes, func(b mail.MailboxInfo) bool {
		used := slices.Contains(stableMailboxes, b.Name) || (b.Name == "Junk" && s.household.enabled)
		return b.UIDValidity == 0 || (b.SpecialUse != "" && !used)
	}), err
}

// executeMailboxStep creates, deletes or renames a mailbox, or restores deleted mail.
func (s *session) executeMailboxStep(step Step) (err error) {
	var op *check.MailOp
	switch box := (mail.MailboxInfo{Name: step.Box}); {
	case step.Kind == Create:
		if box, err = s.account.CreateMailbox(s.ctx, step.Box, ""); err == nil {
			op = s.beginOp(s.newOp(check.MailAdd, box))
		}
	case step.Kind == Delete:
		op = s.beginOp(s.newOp(check.MailDelete, box))
		err = s.account.DeleteMailbox(s.ctx, step.Box)
	case step.Kind == Restore && s.lastDay > 0:
		// Mail that was deleted on earlier days can no longer be restored, so this is recorded as unacknowledged.
		s.beginOp(s.newOp(check.MailRestore, box))
		_, err = s.account.RestoreDeleted(s.ctx, time.Time{})
		return err
	case step.Kind == Restore:
		op = s.beginOp(s.newOp(check.MailRestore, box))
		_, err = s.account.RestoreDeleted(s.ctx, time.Time{})
	case step.Box == mail.Inbox:
		op = s.beginOp(s.newOp(check.MailEmpty, s.inbox))
		op.To = step.To
		err = s.account.RenameMailbox(s.ctx, step.Box, step.To)
	default:
		op = s.beginOp(s.newOp(check.MailRename, box))
		err = s.account.RenameMailbox(s.ctx, step.Box, step.To)
	}
	return s.endOp(op, err)
}

// verifyContent reads messages and verifies their bytes. If the view was fresh, the messages must exist.
func (s *session) verifyContent(list []mail.Message, fresh bool) error {
	var blobs []mail.BlobID
	for _, m := range list {
		blobs = append(blobs, m.Blob)
	}
	summaries, err := s.account.Summaries(s.ctx, blobs)
	if err != nil {
		return err
	}
	for i, m := range list {
		var got bytes.Buffer
		if err = mail.ErrNoMessage; summaries[i] != nil {
			err = s.account.ReadListedMessage(s.ctx, summaries[i], 0, int64(m.Size), &got)
		}
		switch {
		case err == nil && !bytes.Equal(got.Bytes(), messageContent(int(m.Size))):
			s.addViolation(check.MailUnreadable, s.info.Name, "UID %d has other bytes than text %d", m.UID, m.Size)
		case errors.Is(err, mail.ErrNoMessage) && fresh:
			s.addViolation(check.MailUnreadable, s.info.Name, "UID %d, text %d: %v", m.UID, m.Size, err)
		case err != nil:
			return err
		}
	}
	return nil
}
