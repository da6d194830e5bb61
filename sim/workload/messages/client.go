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

// stepMax is the time after which a client disconnects.
const stepMax = 30 * time.Second

// client is a mail program. Its caches outlive its sessions.
type client struct {
	name    string
	caches  map[string]*cache // by the name of the mailbox
	session *session          // nil: not connected
}

// session is a client's connection to a server. Its work runs in a task of the server's node.
type session struct {
	*Run
	client *client
	server *server
	who    string
	ctx    context.Context // ends with the connection
	close  func()
	work   *rt.Queue[func()]

	account  *mail.Account // nil: not logged in
	box      *mail.Mailbox // nil: none is open
	info     mail.Info     // of box
	id       int           // identifies box in the history
	unfollow func()
}

// errGone means that a client has disconnected, or lost its server.
var errGone = errors.New("the connection ended")

// connect returns a new session at a server.
func (r *Run) connect(c *client, at *server) *session {
	s := &session{Run: r, client: c, server: at, who: c.name + "@" + at.env.Name(),
		work: rt.NewQueue[func()](at.env, 1)}
	s.ctx, s.close = at.env.WithCancel(at.life)
	at.env.Go("session", func() {
		for f, err := s.work.Get(s.ctx); err == nil; f, err = s.work.Get(s.ctx) {
			f()
		}
		s.logout()
	})
	return s
}

// call has a server run f in the client's session, and waits for the result. After the limit the client
// disconnects.
func (r *Run) call(c *client, at *server, limit time.Duration, f func(*session) error) error {
	if at == nil {
		return errGone
	}
	if s := c.session; s == nil || s.server != at || s.ctx.Err() != nil {
		if s != nil {
			s.close()
		}
		c.session = r.connect(c, at)
	}
	s := c.session
	ctx, done := r.World.Env.WithTimeout(s.ctx, limit)
	err := errGone
	s.work.TryPut(func() { err = f(s); done() })
	if _ = r.World.Env.NewWaiter().Park(ctx); err == errGone {
		s.close()
	}
	return err
}

// login logs in, unless the session has.
func (s *session) login() (err error) {
	if s.account == nil {
		s.account, err = s.server.Login(s.ctx, world.MailAddress, world.MailPassword)
	}
	return err
}

func (s *session) logout() {
	if s.unselect(); s.account != nil {
		s.account.Close()
		s.account = nil
	}
}

func (s *session) unselect() {
	if s.box != nil {
		s.unfollow()
		s.box.Close()
		s.box = nil
	}
}

// view returns a view of a mailbox, and the start of an operation that acts on it. It opens the mailbox, or
// synchronises it unless stale is set.
func (s *session) view(name string, stale bool) (v *mail.View, start check.MailOp, err error) {
	call, fresh := s.History.Tick(), true
	switch {
	case s.box == nil || s.info.Name != name:
		s.unselect()
		if s.box, s.info, err = s.account.Open(s.ctx, name); err == nil {
			s.id, v = int(call), s.box.View()
			defer s.follow(v)
		}
	case stale:
		v, fresh = s.box.View(), false
	default:
		v, err = s.box.Sync(s.ctx)
	}
	if err != nil {
		return nil, start, err
	}
	start = s.op(check.MailView, s.info)
	start.Call, start.Fresh = call, fresh
	s.show(start, v, s.id)
	return v, start, nil
}

// follow records every later view of the open mailbox, since some client might be told of it.
func (s *session) follow(v *mail.View) {
	box, info := s.box, s.info
	var ctx context.Context
	ctx, s.unfollow = s.server.env.WithCancel(s.ctx)
	s.server.env.Go("follow", func() {
		for err := error(nil); ; {
			if v, err = box.Wait(ctx, v); err != nil {
				return
			}
			if !slices.ContainsFunc(s.views, func(old shown) bool { return old.view == v }) {
				s.record(s.op(check.MailView, info), v)
			}
		}
	})
}

// op returns an operation on a mailbox that begins now.
func (s *session) op(kind check.MailKind, box mail.Info) check.MailOp {
	return check.MailOp{Kind: kind, Who: s.who, At: s.World.Sched.Now(), Call: s.History.Tick(),
		Return: check.Forever, Name: box.Name, Box: uint64(box.ID), Validity: box.UIDValidity}
}

// begin records an operation on some messages.
func (r *Run) begin(op check.MailOp, list ...mail.Message) *check.MailOp {
	for _, m := range list {
		op.Messages = append(op.Messages, check.MailMessage{UID: uint32(m.UID), Text: int(m.Size),
			ModSeq: m.ModSeq, Flags: string(m.Flags)})
	}
	r.History.Ops = append(r.History.Ops, &op)
	return &op
}

// end records the acknowledgement of an operation, if err is nil. It returns err.
func (s *session) end(op *check.MailOp, err error) error {
	if err == nil {
		op.Return = s.History.Tick()
	}
	return err
}

// record records a view.
func (s *session) record(op check.MailOp, v *mail.View) {
	op.Return, op.UIDNext, op.ModSeq = s.History.Tick(), uint32(v.UIDNext), v.HighestModSeq
	s.views = append(s.views, shown{s.begin(op, v.Messages.Slice()...), v})
}

// show records a view, and brings the client's cache up to date with it.
func (s *session) show(op check.MailOp, v *mail.View, session int) {
	op.Session = session
	if s.record(op, v); s.ctx.Err() != nil {
		return // the client does not listen any more
	}
	c := s.client.caches[op.Name]
	if c == nil || c.validity != op.Validity {
		c = &cache{validity: op.Validity}
		s.client.caches[op.Name] = c
	}
	c.update(v)
}

// pick returns a few messages of a view, most often of the newest, and sometimes all.
func pick(r *rand.Rand, v *mail.View) (list []mail.Message, uids mail.UIDSet) {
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

// refusals are the errors that no valid request may get.
var refusals = []error{mail.ErrNoUser, mail.ErrPassword, mail.ErrInvalid, mail.ErrLimit, mail.ErrTooBig,
	mail.ErrQuota, mail.ErrDamaged}

// judge reports a final refusal of a valid step.
func (s *session) judge(step Step, err error) {
	lasting := !slices.Contains(volatile, step.Box) && !slices.Contains(volatile, step.To)
	code, _ := mail.Reply(err)
	if slices.ContainsFunc(refusals, func(kind error) bool { return errors.Is(err, kind) }) ||
		lasting && step.Kind != Status && errors.Is(err, mail.ErrNoMailbox) ||
		step.Kind == Deliver && code >= 500 {
		s.report(check.MailRefused, step.Box, "step %d, %s: %v", step.ID, step.Kind, err)
	}
}

// report records a violation that needs no history.
func (s *session) report(f check.Fault, name, format string, args ...any) {
	s.found = append(s.found, check.Violation{Fault: f, Key: name, Op: len(s.History.Ops) - 1, By: -1,
		Text: s.who + ": " + fmt.Sprintf(format, args...)})
}
