package messages

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/world"
)

// stepTimeout is the default time after which a client gives up on a step and disconnects.
const stepTimeout = 30 * time.Second

// client is a simulated mail user agent. Its caches outlive its sessions.
type client struct {
	name    string
	caches  map[string]*mailboxCache // by the name of the mailbox
	session *session                 // nil while disconnected
}

// session is a client's connection to a server. Its commands run in a task of the server's node.
type session struct {
	*Workload
	client *client
	server *server
	who    string
	ctx    context.Context // cancelled when the connection closes
	close  func()
	work   *rt.Queue[func()]

	account  *mail.Account    // nil until login
	box      *mail.Mailbox    // the selected mailbox, or nil
	info     mail.MailboxInfo // describes box
	id       int              // identifies box in the history
	unfollow func()
}

// errDisconnected means that a client disconnected or lost its server.
var errDisconnected = errors.New("the connection ended")

// newSession connects a client to a server.
func (w *Workload) newSession(c *client, at *server) *session {
	s := &session{
		Workload: w,
		client:   c,
		server:   at,
		who:      c.name + "@" + at.env.Name(),
		work:     rt.NewQueue[func()](at.env, 1),
	}
	s.ctx, s.close = at.env.WithCancel(at.ctx)
	at.env.Go("session", func() {
		for f, err := s.work.Get(s.ctx); err == nil; f, err = s.work.Get(s.ctx) {
			f()
		}
		s.logout()
	})
	return s
}

// callServer runs f in the client's session on the given server and waits for the result. The client
// disconnects if that takes longer than limit.
func (w *Workload) callServer(c *client, at *server, limit time.Duration, f func(*session) error) error {
	if at == nil {
		return errDisconnected
	}
	if s := c.session; s == nil || s.server != at || s.ctx.Err() != nil {
		if s != nil {
			s.close()
		}
		c.session = w.newSession(c, at)
	}
	s := c.session
	ctx, done := w.World.Env.WithTimeout(s.ctx, limit)
	err := errDisconnected
	s.work.TryPut(func() { err = f(s); done() })
	if _ = w.World.Env.NewWaiter().Park(ctx); err == errDisconnected {
		s.close()
	}
	return err
}

// login authenticates the session unless it is already authenticated.
func (s *session) login() (err error) {
	if s.account == nil {
		s.account, err = s.server.Login(s.ctx, world.MailAddress, world.MailPassword)
	}
	return err
}

func (s *session) logout() {
	if s.closeMailbox(); s.account != nil {
		s.account.Close()
		s.account = nil
	}
}

func (s *session) closeMailbox() {
	if s.box != nil {
		s.unfollow()
		s.box.Close()
		s.box = nil
	}
}

// fetchView returns a view of a mailbox, and a history entry for an operation that starts from that view. It
// opens the mailbox if necessary, and otherwise synchronizes it unless stale is set.
func (s *session) fetchView(name string, stale bool) (v *mail.View, start check.MailOp, err error) {
	call, fresh := s.History.Tick(), true
	switch {
	case s.box == nil || s.info.Name != name:
		s.closeMailbox()
		if s.box, s.info, err = s.account.OpenMailbox(s.ctx, name); err == nil {
			s.id, v = int(call), s.box.View()
			defer s.recordLaterViews(v)
		}
	case stale:
		v, fresh = s.box.View(), false
	default:
		v, err = s.box.Sync(s.ctx)
	}
	if err != nil {
		return nil, start, err
	}
	start = s.newOp(check.MailView, s.info)
	start.Call, start.Fresh = call, fresh
	s.recordAndCacheView(start, v, s.id)
	return v, start, nil
}

// recordLaterViews records every later view of the selected mailbox, because any of them could be shown to a
// client.
func (s *session) recordLaterViews(v *mail.View) {
	box, info := s.box, s.info
	var ctx context.Context
	ctx, s.unfollow = s.server.env.WithCancel(s.ctx)
	s.server.env.Go("follow", func() {
		for err := error(nil); ; {
			if v, err = box.WaitForChange(ctx, v); err != nil {
				return
			}
			if !slices.ContainsFunc(s.views, func(old recordedView) bool { return old.view == v }) {
				s.recordView(s.newOp(check.MailView, info), v)
			}
		}
	})
}

// newOp returns a history entry for a mailbox operation that starts now.
func (s *session) newOp(kind check.MailKind, box mail.MailboxInfo) check.MailOp {
	return check.MailOp{
		Kind:     kind,
		Who:      s.who,
		At:       s.World.Sched.Now(),
		Call:     s.History.Tick(),
		Return:   check.Never,
		Name:     box.Name,
		Box:      uint64(box.ID),
		Validity: box.UIDValidity,
		Format1:  !s.server.hasFormat2,
	}
}

// beginOp appends an operation on the given messages to the history.
func (w *Workload) beginOp(op check.MailOp, list ...mail.Message) *check.MailOp {
	for _, m := range list {
		op.Messages = append(op.Messages, check.MailMessage{
			UID:    uint32(m.UID),
			Text:   int(m.Size),
			ModSeq: m.ModSeq,
			Flags:  string(m.Flags),
		})
	}
	w.History.Ops = append(w.History.Ops, &op)
	return &op
}

// endOp marks an operation as acknowledged if err is nil. It returns err.
func (s *session) endOp(op *check.MailOp, err error) error {
	if err == nil {
		op.Return, op.Duration = s.History.Tick(), s.World.Sched.Now()-op.At
	}
	return err
}

// recordView appends a mailbox view to the history.
func (s *session) recordView(op check.MailOp, v *mail.View) {
	op.Return = s.History.Tick()
	op.UIDNext = uint32(v.UIDNext)
	op.ModSeq = v.HighestModSeq
	s.views = append(s.views, recordedView{s.beginOp(op, v.Messages.Slice()...), v})
}

// recordAndCacheView records a view and updates the client's cache from it.
func (s *session) recordAndCacheView(op check.MailOp, v *mail.View, session int) {
	op.Session = session
	if s.recordView(op, v); s.ctx.Err() != nil {
		return // the client has disconnected
	}
	c := s.client.caches[op.Name]
	if c == nil || c.validity != op.Validity {
		c = &mailboxCache{validity: op.Validity}
		s.client.caches[op.Name] = c
	}
	c.fetchChanges(v)
}

// pickMessages picks a few random messages of a view, usually among the newest, and occasionally all.
func pickMessages(r *rand.Rand, v *mail.View) (list []mail.Message, uids mail.UIDSet) {
	from := v.Messages.Slice()
	if r.IntN(3) > 0 {
		from = from[max(0, len(from)-4):]
	}
	all, first := r.IntN(12) == 0, r.IntN(max(1, len(from)))
	for i, m := range from {
		if all || i == first || r.IntN(len(from)) == 0 {
			list, uids = append(list, m), uids.Add(m.UID)
		}
	}
	return list, uids
}

// permanentErrors are the errors that a valid request must never get.
var permanentErrors = []error{mail.ErrNoUser, mail.ErrPassword, mail.ErrInvalid, mail.ErrLimit, mail.ErrTooBig,
	mail.ErrQuota, mail.ErrDamaged}

// checkStepError records a violation if a valid step failed permanently.
func (s *session) checkStepError(step Step, err error) {
	lasting := !slices.Contains(volatileMailboxes, step.Box) && !slices.Contains(volatileMailboxes, step.To)
	code, _ := mail.SMTPReply(err)
	if slices.ContainsFunc(permanentErrors, func(kind error) bool { return errors.Is(err, kind) }) ||
		(lasting && step.Kind != Status && errors.Is(err, mail.ErrNoMailbox)) ||
		((step.Kind == Deliver || step.Kind == File) && code >= 500) {
		s.addViolation(check.MailRefused, step.Box, "step %d, %s: %v", step.ID, step.Kind, err)
	}
}

// addViolation records a violation that is evident without checking the history.
func (s *session) addViolation(f check.ViolationKind, name, format string, args ...any) {
	s.violations = append(s.violations, check.Violation{
		Kind: f,
		Key:  name,
		Op:   len(s.History.Ops) - 1,
		By:   -1,
		Text: s.who + ": " + fmt.Sprintf(format, args...),
	})
}
