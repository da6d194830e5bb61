package imap

import (
	"bytes"
	"context"
	"time"

	"granary/core/rt"
)

const (
	// keepAliveInterval is the interval between the untagged OK responses sent during IDLE, which keep
	// routers from dropping the connection.
	keepAliveInterval = 2 * time.Minute
	// idleTimeout is the maximum duration of an IDLE command. Keepalive writes detect a dead client much
	// sooner.
	idleTimeout = 24 * time.Hour
)

// runIdle implements the IDLE command (RFC 2177). The session's task waits for DONE while a second task sends
// updates.
func (s *session) runIdle() error {
	s.out.writeLine("+ idling")
	reading, stop := s.env.WithCancel(s.ctx)
	defer stop()
	writer := rt.NewGroup(s.env, s.ctx)
	writer.Go("imap idle", func(ctx context.Context) error {
		defer stop()
		return s.sendUpdatesWhileIdle(ctx)
	})

	s.reader.ctx, s.reader.deadline = reading, s.env.Now()+idleTimeout
	line, err := readLine(s.in, preAuthCommandMax)
	s.reader.ctx = s.ctx
	writer.Cancel()
	switch failure := writer.Wait(); {
	case failure != nil:
		return connError{failure}
	case err != nil:
		return connError{err}
	case !bytes.EqualFold(line, []byte("DONE")):
		return statusBad("Expected DONE.")
	}
	return nil
}

// sendUpdatesWhileIdle sends mailbox changes to an idling client until ctx is done. An error ends the session.
func (s *session) sendUpdatesWhileIdle(ctx context.Context) error {
	for {
		if s.box != nil {
			if err := s.sendMailboxUpdates(); err != nil {
				return err
			}
			s.sendHighestModSeq(nil)
		}

		if err := s.out.flush(); err != nil {
			return err
		}
		timedOut := s.waitForChange(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := s.checkPasswordNotRevoked(); err != nil {
			return err
		}
		if timedOut {
			s.out.writeLine("* OK Still here.")
		}
	}
}

// waitForChange blocks until the selected mailbox changes or fails. It returns true if keepAliveInterval
// elapses first.
func (s *session) waitForChange(ctx context.Context) (timedOut bool) {
	if s.box == nil {
		return s.env.Sleep(ctx, keepAliveInterval) == nil
	}
	ctx, cancel := s.env.WithTimeout(ctx, keepAliveInterval)
	defer cancel()
	_, err := s.box.WaitForChange(ctx, s.box.view)
	return err != nil && ctx.Err() != nil
}
