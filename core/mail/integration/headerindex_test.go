package integration

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"granary/core/mail"
	"granary/core/mail/mime"
	"granary/sim/world"
)

// countingSummaries returns a new server that counts its requests for summaries.
func (s *scene) countingSummaries(requests *int) *mail.Store {
	return s.faulty(0, func(r *http.Request) *http.Response {
		body := must(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(body))
		if bytes.Contains(body, []byte(`"singleItem"`)) && bytes.Contains(body, []byte(`"summary/`)) {
			*requests++
		}
		return nil
	})
}

// addSubjects adds n messages to INBOX, and returns their subjects.
func (s *scene) addSubjects(a *mail.Account, n int) (subjects []string) {
	var texts []string
	for i := range n {
		subjects, texts = append(subjects, fmt.Sprint("S", i)), append(texts, fmt.Sprintf("Subject: s%d\r\n\r\n", i))
	}
	s.add(a, mail.Inbox, texts...)
	return subjects
}

// scanSubjects checks the header keys of INBOX at a new server, and returns its number of requests for summaries.
func (s *scene) scanSubjects(want []string) (requests int) {
	s.sleep(time.Second) // for the nearest replica to have all summaries
	a := must(s.countingSummaries(&requests).Login(s.ctx, world.MailAddress, world.MailPassword))
	inbox := s.open(a, mail.Inbox)
	var list []*mail.Message
	for _, m := range inbox.View().Messages.All() {
		list = append(list, m)
	}
	for range 2 { // the second time, the pages are cached
		var subjects []string
		for _, keys := range must(inbox.HeaderKeys(s.ctx, list)) {
			subjects = append(subjects, keys.SortKey(mime.SubjectKey))
		}
		s.want("subjects", subjects, want)
	}
	s.sleep(time.Second) // for the writes of the pages
	return requests
}

// A server reads no summaries if another has stored the header keys. They go with their message or mailbox.
func TestHeaderKeysAreSharedAndDeleted(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		subjects := s.addSubjects(a, 260)
		s.want("requests of the first scan", s.scanSubjects(subjects), 3)
		s.want("requests of the next scan, for the few keys of the last page", s.scanSubjects(subjects), 1)
		subjects = append(subjects, s.addSubjects(a, 20)...)
		s.scanSubjects(subjects)
		check(mail.SweepAsOfForTest(s.ctx, a, time.Minute))
		s.want("requests once all pages are stored", s.scanSubjects(subjects), 0)

		must(s.open(a, mail.Inbox).Expunge(s.ctx, uids(1, 1)))
		must(a.PurgeDeleted(s.ctx))
		s.want("pages after a purge", s.countObjects(s.bucket(), "index/"), 1)
		s.scanSubjects(subjects[1:])

		check(a.RenameMailbox(s.ctx, mail.Inbox, "Old"))
		check(a.DeleteMailbox(s.ctx, "Old"))
		must(a.PurgeDeleted(s.ctx))
		s.want("pages after the purge of all mail", s.countObjects(s.bucket(), "index/"), 0)
	})
}

func TestHeaderKeysAreNotStoredBeforeUpgrade(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		s.scanSubjects(s.addSubjects(s.login(0), 20))
		s.want("pages", s.countObjects(s.bucket(), "index/"), 0)
	})
}

func TestBackupReadsSummariesInBatches(t *testing.T) {
	play(t, func(s *scene) {
		s.addSubjects(s.login(0), 120)
		s.sleep(time.Minute)
		requests := 0
		result := onlyResult(s.countingSummaries(&requests).BackUp(s.ctx, memoryArchive{}, 0))
		s.want("messages and requests", []int{result.Copied, requests}, []int{120, 2})
	})
}
