package messages

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/check"
	"granary/sim/world"
)

// afterRetention is a time after which all deleted mail has expired.
const afterRetention = 9 * 24 * time.Hour

// garbageCheck follows the user's blobs through a final garbage collection.
type garbageCheck struct {
	bucket mail.Config // clients for the user's bucket, without faults
	ids    []mail.BlobID
	blobs  []check.MailBlob // in the order of ids
}

// verifyGarbageCollection destroys the log entries of some messages, and collects garbage as if all retention
// had ended: first with request faults, which may interrupt it anywhere, and then without.
func (w *Workload) verifyGarbageCollection(ctx context.Context) error {
	g := &garbageCheck{}
	if err := w.callNewServer(0, 0, g.prepare); err != nil {
		return err
	}
	collect := func(s *session) error { return s.account.CollectGarbage(s.ctx) }

	w.healed = false
	_ = w.callNewServer(1, afterRetention, collect)
	w.healed = true
	if err := w.World.Env.Sleep(ctx, delayMax); err != nil {
		return err
	}

	return w.callNewServer(0, afterRetention, func(s *session) error {
		// A collection postpones a mailbox if another server's checkpoint wins against its own.
		if err := errors.Join(collect(s), collect(s), g.recordOutcome(s)); err != nil {
			return fmt.Errorf("collect garbage: %w", err)
		}
		w.violations = append(w.violations, check.MailGarbage(w.History, g.blobs)...)
		return nil
	})
}

// callNewServer runs f in a logged-in session on a server of its own. ahead is as for startServer.
func (w *Workload) callNewServer(node int, ahead time.Duration, f func(*session) error) error {
	at := w.startServer(node%len(w.servers), ahead)
	defer at.crash()
	return w.callServer(newClient("collector"), at, phaseTimeout, func(s *session) error {
		if err := s.login(); err != nil {
			return err
		}
		return f(s)
	})
}

// prepare records the stored blobs, and then destroys the entries of some.
func (g *garbageCheck) prepare(s *session) error {
	users, err := s.server.Users(s.ctx)
	if err != nil {
		return err
	}
	g.bucket = s.World.MailConfig(s.server.env, 0, s.key)
	for _, u := range users {
		if u.Address == world.MailAddress {
			g.bucket.K2V.Bucket, g.bucket.S3.Name = u.Bucket, u.Bucket
		}
	}

	ids, err := g.listBlobs(s.ctx)
	if err != nil {
		return err
	}
	summaries, err := s.account.Summaries(s.ctx, ids)
	if err != nil {
		return err
	}
	lost, err := g.loseEntries(s)

	seen := map[mail.BlobID]int{}
	for _, v := range s.views {
		for _, m := range v.view.Messages.All() {
			seen[m.Blob] = int(m.Size)
		}
	}
	for i, id := range ids {
		b := check.MailBlob{Text: seen[id], Seen: seen[id] != 0, LostEntry: containsBlob(lost, id)}
		if summaries[i] != nil {
			b.Text = int(summaries[i].Size)
		}
		if b.Text != 0 {
			g.ids, g.blobs = append(g.ids, id), append(g.blobs, b)
		}
	}
	return err
}

// loseEntries moves half of the INBOX to a new mailbox, deletes the log of that mailbox, and returns the messages.
func (g *garbageCheck) loseEntries(s *session) ([]mail.Message, error) {
	box, err := s.account.CreateMailbox(s.ctx, "Lost", "")
	if err != nil {
		return nil, err
	}
	inbox, _, err := s.account.OpenMailbox(s.ctx, mail.Inbox)
	if err != nil {
		return nil, err
	}
	defer inbox.Close()
	list := inbox.View().Messages.Slice()
	list = list[len(list)/2:]
	if _, _, err := s.account.Move(s.ctx, inbox, box.Name, list); err != nil {
		return nil, err
	}
	_, err = g.bucket.K2V.DeleteBatch(s.ctx, []k2v.DeleteRange{{PK: fmt.Sprint("box/", box.ID)}})
	return list, err
}

// recordOutcome records which blobs are in a mailbox, stored, and listed as unreferenced.
func (g *garbageCheck) recordOutcome(s *session) error {
	boxes, views, viewsErr := s.account.ListWithViews(s.ctx, slices.Clone[[]mail.MailboxInfo])
	stored, storedErr := g.listBlobs(s.ctx)
	listed, listedErr := s.account.ListUnreferenced(s.ctx)
	if err := errors.Join(viewsErr, storedErr, listedErr); err != nil {
		return err
	}

	var live []mail.Message
	for _, box := range boxes {
		if v := views[box.ID]; v != nil {
			live = append(live, v.Messages.Slice()...)
		}
	}
	for i, id := range g.ids {
		b := &g.blobs[i]
		b.Live, b.Stored = containsBlob(live, id), slices.Contains(stored, id)
		b.Listed = slices.ContainsFunc(listed, func(m mail.UnreferencedMessage) bool { return m.Blob == id })
	}
	return nil
}

// listBlobs returns the blobs that have an object in the user's bucket.
func (g *garbageCheck) listBlobs(ctx context.Context) (ids []mail.BlobID, err error) {
	for marker, more := "", true; more; more = marker != "" {
		page, err := g.bucket.S3.List(ctx, "raw/", marker)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			id, err := hex.DecodeString(path.Base(v.Key))
			if err != nil {
				return nil, err
			}
			ids = append(ids, mail.BlobID(id))
		}
		marker = page.NextKey
	}
	return ids, nil
}

func containsBlob(list []mail.Message, id mail.BlobID) bool {
	return slices.ContainsFunc(list, func(m mail.Message) bool { return m.Blob == id })
}
