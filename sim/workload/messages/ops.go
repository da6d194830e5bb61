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

// flags are those that clients change.
var flags = []string{mail.Seen, mail.Flagged, "$" + secret}

// idleFor is the duration of an Idle step.
const idleFor = 3 * time.Second

// do carries out a step.
func (s *session) do(step Step) error {
	r := rand.New(rand.NewPCG(s.World.Sched.Seed(), uint64(step.ID)))
	switch step.Kind {
	case Deliver:
		return s.deliver(drawText(r, step.ID, 0))
	case Leave:
		s.logout()
		return nil
	}
	if err := s.login(); err != nil {
		return err
	}
	switch step.Kind {
	case Append:
		return s.append(r, step)
	case Status:
		return s.status()
	case Create, Rename, Delete, Restore:
		return s.manage(step)
	}
	err := s.selected(r, step)
	if errors.Is(err, mail.ErrNoMailbox) {
		s.unselect()
	}
	return err
}

// selected carries out a step that needs an open mailbox.
func (s *session) selected(r *rand.Rand, step Step) error {
	v, op, err := s.view(step.Box, step.Stale)
	if err != nil {
		return err
	}
	list, uids := pick(r, v)
	switch {
	case step.Kind == Idle:
		return s.idle(v)
	case len(list) == 0:
		return nil
	case step.Kind == Sync:
		return s.read(v.Messages.Slice()[max(0, v.Messages.Len()-3):], op.Fresh)
	case step.Kind == Store:
		return s.store(r, op, list, uids)
	case step.Kind == StoreIf:
		return s.storeIf(op, list[0])
	case step.Kind == Expunge:
		op.Kind = check.MailExpunge
		begun := s.begin(op, list...)
		_, err := s.box.Expunge(s.ctx, uids)
		return s.end(begun, err)
	case step.Kind == Copy || step.Kind == Move:
		return s.copy(step, op, list[:min(len(list), textsPerStep)])
	}
	panic(fmt.Sprintf("there is no step %q", step.Kind))
}

func (s *session) deliver(text int) error {
	op := s.begin(s.op(check.MailAdd, s.inbox), mail.Message{Size: uint32(text)})
	to, err := s.server.Recipient(s.ctx, world.MailAddress)
	if err != nil {
		return err
	}
	return s.end(op, to.Deliver(s.ctx, content(text)))
}

func drawFlags(r *rand.Rand) mail.Flags {
	return mail.FlagsOf(flags[r.IntN(len(flags))], flags[r.IntN(2)])
}

func (s *session) append(r *rand.Rand, step Step) error {
	var list []mail.Message
	var news []mail.NewMessage
	for k := range 1 + r.IntN(textsPerStep)*r.IntN(2) {
		m := mail.Message{Size: uint32(drawText(r, step.ID, k)), Flags: drawFlags(r)}
		list = append(list, m)
		news = append(news, mail.NewMessage{Bytes: content(int(m.Size)), Flags: m.Flags})
	}
	return s.add(step.Box, list, func() (mail.Info, []mail.UID, error) {
		return s.account.Append(s.ctx, step.Box, news...)
	})
}

// add records that f adds messages to the mailbox with a name.
func (s *session) add(name string, list []mail.Message, f func() (mail.Info, []mail.UID, error)) error {
	op := s.begin(s.op(check.MailAdd, mail.Info{Name: name}), list...)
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
	return s.end(op, nil)
}

// copy copies or moves messages.
func (s *session) copy(step Step, op check.MailOp, list []mail.Message) error {
	if step.Kind == Copy {
		return s.add(step.To, list, func() (mail.Info, []mail.UID, error) {
			return s.account.Copy(s.ctx, step.To, list)
		})
	}
	op.Kind = check.MailMove
	return s.end(s.begin(op, list...), s.add(step.To, list, func() (mail.Info, []mail.UID, error) {
		return s.account.Move(s.ctx, s.box, step.To, list)
	}))
}

// changing returns the operation that changes flags.
func changing(op check.MailOp, how mail.Op, with mail.Flags) check.MailOp {
	op.Kind, op.Set = check.MailStore, with.List()
	switch how {
	case mail.Remove:
		op.Set, op.Clear = nil, op.Set
	case mail.Replace:
		op.Clear = slices.DeleteFunc(slices.Clone(flags), with.Has)
	}
	return op
}

func (s *session) store(r *rand.Rand, op check.MailOp, list []mail.Message, uids mail.UIDSet) error {
	how, with := []mail.Op{mail.Add, mail.Remove, mail.Replace}[r.IntN(3)], drawFlags(r)
	begun := s.begin(changing(op, how, with), list...)
	v, err := s.box.Store(s.ctx, uids, how, with)
	if s.end(begun, err) == nil {
		s.show(s.op(check.MailView, s.info), v, s.id)
	}
	return err
}

// storeIf turns a flag of a message over, unless the message has changed.
func (s *session) storeIf(op check.MailOp, m mail.Message) error {
	how := mail.Add
	if m.Flags.Has(mail.Flagged) {
		how = mail.Remove
	}
	op.Conditional = true
	begun := s.begin(changing(op, how, mail.Flagged), m)
	v, modified, err := s.box.StoreIf(s.ctx, mail.UIDSet{}.Add(m.UID), how, mail.Flagged, m.ModSeq)
	if err != nil {
		return err
	}
	if _, there := v.Messages.Find(m.UID); len(modified) > 0 || !there {
		s.server.env.Sometimes("a conditional change of flags was refused", true)
		begun.Messages = nil
	}
	return s.end(begun, nil)
}

// idle follows the changes of the open mailbox for a while.
func (s *session) idle(v *mail.View) (err error) {
	ctx, cancel := s.server.env.WithTimeout(s.ctx, idleFor)
	defer cancel()
	for ctx.Err() == nil {
		if v, err = s.box.Wait(ctx, v); err == nil {
			s.show(s.op(check.MailView, s.info), v, s.id)
		} else if ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// status looks at all mailboxes.
func (s *session) status() error {
	call := s.History.Tick()
	boxes, err := s.mailboxes()
	if err != nil {
		return err
	}
	views, err := s.account.Status(s.ctx, boxes)
	if err != nil {
		return err
	}
	for i, v := range views {
		op := s.op(check.MailView, boxes[i])
		op.Call, op.Fresh = call, true
		s.show(op, v, 0)
	}
	return nil
}

// mailboxes returns the mailboxes that clients use.
func (s *session) mailboxes() ([]mail.Info, error) {
	boxes, err := s.account.Mailboxes(s.ctx)
	return slices.DeleteFunc(boxes, func(b mail.Info) bool {
		return b.UIDValidity == 0 || b.Use != "" && !slices.Contains(stable, b.Name)
	}), err
}

// manage changes the tree of mailboxes, or restores mail.
func (s *session) manage(step Step) (err error) {
	var op *check.MailOp
	switch box := (mail.Info{Name: step.Box}); {
	case step.Kind == Create:
		if box, err = s.account.Create(s.ctx, step.Box, ""); err == nil {
			op = s.begin(s.op(check.MailAdd, box))
		}
	case step.Kind == Delete:
		op = s.begin(s.op(check.MailDelete, box))
		err = s.account.Delete(s.ctx, step.Box)
	case step.Kind == Restore && s.lastDay > 0:
		_, err = s.account.Restore(s.ctx, time.Time{}) // not recorded: old mail is beyond a restore
		return err
	case step.Kind == Restore:
		op = s.begin(s.op(check.MailRestore, box))
		_, err = s.account.Restore(s.ctx, time.Time{})
	case step.Box == mail.Inbox:
		op = s.begin(s.op(check.MailEmpty, s.inbox))
		err = s.account.Rename(s.ctx, step.Box, step.To)
	default:
		op = s.begin(s.op(check.MailRename, box))
		err = s.account.Rename(s.ctx, step.Box, step.To)
	}
	return s.end(op, err)
}

// read compares the bytes of messages. They must exist if the view was fresh.
func (s *session) read(list []mail.Message, fresh bool) error {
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
			err = s.account.Read(s.ctx, summaries[i], 0, int64(m.Size), &got)
		}
		switch {
		case err == nil && !bytes.Equal(got.Bytes(), content(int(m.Size))):
			s.report(check.MailUnreadable, s.info.Name, "UID %d has other bytes than text %d", m.UID, m.Size)
		case errors.Is(err, mail.ErrNoMessage) && fresh:
			s.report(check.MailUnreadable, s.info.Name, "UID %d, text %d: %v", m.UID, m.Size, err)
		case err != nil:
			return err
		}
	}
	return nil
}
