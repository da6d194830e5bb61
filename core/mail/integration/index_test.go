package integration

import (
	"testing"
	"time"

	"granary/core/mail"
)

// TestIndexIsSharedRebuiltAndCollected checks that a server uses the filters that another has saved, that a
// damaged page is rebuilt, and that garbage collection deletes only the pages without messages.
func TestIndexIsSharedRebuiltAndCollected(t *testing.T) {
	play(t, func(s *scene) {
		const text = "\r\nparsnip"
		a, first := s.login(0), []*mail.Message{{UID: 1}}
		s.add(a, mail.Inbox, text)
		here, there := s.open(a, mail.Inbox), s.open(s.login(1), mail.Inbox)
		m := here.View().Messages.At(0)
		excludes := func(word string) bool { return there.LoadIndex(s.ctx, first).Filter(m).Excludes(word) }
		build := func() {
			s.want("an absent filter excludes a word", excludes("TURNIP"), false)
			index := here.LoadIndex(s.ctx, first)
			index.Add(m, must(a.Summaries(s.ctx, []mail.BlobID{m.Blob}))[0], []byte(text))
			index.Save(s.ctx)
			s.want("excluded words", []bool{excludes("TURNIP"), excludes("ARSNI")}, []bool{true, false})
		}
		build()
		check(mail.DamageIndexForTest(s.ctx, here, m.UID))
		build()
		check(mail.SweepAsOfForTest(s.ctx, a, time.Minute))
		s.want("the page of a message is kept", excludes("TURNIP"), true)
		must(here.Expunge(s.ctx, uids(1, 1)))
		check(mail.SweepAsOfForTest(s.ctx, a, time.Minute))
		s.want("the page of an empty mailbox is kept", excludes("TURNIP"), false)
	})
}

// A filter answers whether a message had a word, so it must not outlive the purge of that message.
func TestPurgeDeletesTextFilter(t *testing.T) {
	play(t, func(s *scene) {
		const text = "\r\nparsnip"
		a := s.login(0)
		s.add(a, mail.Inbox, text)
		s.add(a, mail.Inbox, "\r\nturnip")
		box := s.open(a, mail.Inbox)
		m, index := box.View().Messages.At(0), box.LoadIndex(s.ctx, []*mail.Message{{UID: 1}})
		index.Add(m, must(a.Summaries(s.ctx, []mail.BlobID{m.Blob}))[0], []byte(text))
		index.Save(s.ctx)
		s.sleep(time.Minute)
		s.want("pages before the purge", s.countObjects(s.bucket(), "index/"), 1)

		must(box.Expunge(s.ctx, uids(1, 1)))
		must(a.PurgeDeleted(s.ctx))
		s.want("pages after the purge", s.countObjects(s.bucket(), "index/"), 0)
	})
}

// The record of the move has expired by then, so nothing leads from the message to the page that has its filter.
func TestPurgeDeletesTextFilterOfMovedMessage(t *testing.T) {
	play(t, func(s *scene) {
		const text = "\r\nparsnip"
		a := s.login(0)
		s.add(a, mail.Inbox, text)
		box := s.open(a, mail.Inbox)
		m, index := box.View().Messages.At(0), box.LoadIndex(s.ctx, []*mail.Message{{UID: 1}})
		index.Add(m, must(a.Summaries(s.ctx, []mail.BlobID{m.Blob}))[0], []byte(text))
		index.Save(s.ctx)
		s.sleep(time.Minute)
		s.moveAll(mail.Inbox, "Archive")
		s.add(a, mail.Inbox, "\r\nturnip")

		a = must(s.loginNextWeek())
		check(a.CollectGarbage(s.ctx))
		s.want("pages before the purge", s.countObjects(s.bucket(), "index/"), 1)
		must(s.open(a, "Archive").Expunge(s.ctx, uids(1, 1)))
		must(a.PurgeDeleted(s.ctx))
		s.want("pages after the purge", s.countObjects(s.bucket(), "index/"), 0)
	})
}
