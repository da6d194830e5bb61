package integration

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	s3client "granary/core/s3/client"
	"granary/sim/world"
)

// staleReplica answers the eventual reads of a mail server in place of its nearest replica.
type staleReplica struct {
	status int // 0 lets the request pass
	body   string
}

// loginBehind logs in at a server whose nearest replica can be made stale.
func (s *scene) loginBehind(replica *staleReplica) *mail.Account {
	c := s.MailConfig(s.Env, 0, s.Key)
	next := c.S3.HTTP
	c.S3.HTTP = doer(func(r *http.Request) (*http.Response, error) {
		if r.Header.Get(s3client.HeaderConsistency) != "eventual" {
			return next.Do(r)
		}
		if replica.status != 0 {
			return &http.Response{
				StatusCode:    replica.status,
				Body:          io.NopCloser(strings.NewReader(replica.body)),
				ContentLength: int64(len(replica.body)),
			}, nil
		}
		resp, err := next.Do(r)
		if err == nil {
			replica.body = string(must(io.ReadAll(resp.Body)))
			check(resp.Body.Close())
			resp.Body = io.NopCloser(strings.NewReader(replica.body))
		}
		return resp, err
	})
	return must(s.StartMailServer(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword))
}

// The nearest replica serves a body that it has, but never decides that one is missing or still stored.
func TestBodiesComeFromNearestReplica(t *testing.T) {
	play(t, func(s *scene) {
		var nearest staleReplica
		a := s.loginBehind(&nearest)
		s.add(a, mail.Inbox, "text")
		blob := s.open(a, mail.Inbox).View().Messages.At(0).Blob
		summary := must(a.Summaries(s.ctx, []mail.BlobID{blob}))[0]
		expectRead := func(what string, trips time.Duration) {
			var got strings.Builder
			began := s.Env.Now()
			err := a.ReadListedMessage(s.ctx, summary, 0, summary.Size, &got)
			s.want(what, []any{got.String(), err == nil, (s.Env.Now() - began) / roundTrip}, []any{"text", true, trips})
		}
		expectRead("up to date", 0)
		stored := nearest.body

		for _, status := range []int{http.StatusNotFound, http.StatusServiceUnavailable} {
			nearest = staleReplica{status: status}
			expectRead(http.StatusText(status), 1)
		}

		// The replica misses the loss of the object.
		nearest = staleReplica{status: http.StatusPartialContent, body: stored}
		raw := s.bucket()
		check(raw.S3.Delete(s.ctx, "raw/"+blob.String(), ""))
		expectRead("stale", 0)
		_, problems, err := a.VerifyMessages(s.ctx)
		check(err)
		s.want("problems", len(problems), 1)

		nearest = staleReplica{}
		s.refused("missing everywhere", a.ReadListedMessage(s.ctx, summary, 0, 1, io.Discard), mail.ErrNoMessage)
	}, "mail: a body is sought only at the nearest replica")
}
