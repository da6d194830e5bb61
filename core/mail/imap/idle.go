package imap

import (
	"bytes"
	"context"
	"time"

	"granary/core/rt"
)

const (
	// keepAlive is how often an idle client gets a line, so that routers keep its connection.
	keepAlive = 2 * time.Minute
	// idleTimeout is how long IDLE lasts at most. A client that is gone is noticed by keepAlive.
	idleTimeout = 24 * time.Hour
)

// idle is IDLE (RFC 2177). One task reads the client's DONE, while another one writes.
func (s *session) idle() error {
	s.out.line("+ idling")
	reading, stop := s.env.WithCancel(s.ctx)
	defer stop()
	writer := rt.NewGroup(s.env, s.ctx)
	writer.Go("imap idle", func(ctx context.Context) error {
		defer stop()
		return s.watch(ctx)
	})
	s.source.ctx, s.source.deadline = reading, s.env.Now()+idleTimeout
	line, err := readLine(s.in, anonymousMax)
	s.source.ctx = s.ctx
	writer.Cancel()
	switch failure := writer.Wait(); {
	case failure != nil:
		return hangUp{failure}
	case err != nil:
		return hangUp{err}
	case !bytes.EqualFold(line, []byte("DONE")):
		return bad("Expected DONE.")
	}
	return nil
}

// watch tells the client of changes, until ctx ends. An error ends the session.
func (s *session) watch(ctx context.Context) error {
	for {
		if s.box != nil {
			if err := s.refresh(); err != nil {
				return err
			}
			s.tellModSeq(nil)
		}
		if err := s.out.flush(); err != nil {
			return err
		}
		quiet := s.await(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := s.checkPassword(); err != nil {
			return err
		}
		if quiet {
			s.out.line("* OK Still here.")
		}
	}
}

// await waits until the selected mailbox changes or fails. It returns true if keepAlive passes first.
func (s *session) await(ctx context.Context) (quiet bool) {
	if s.box == nil {
		return s.env.Sleep(ctx, keepAlive) == nil
	}
	ctx, cancel := s.env.WithTimeout(ctx, keepAlive)
	defer cancel()
	_, err := s.box.Wait(ctx, s.box.view)
	return err != nil && ctx.Err() != nil
}
