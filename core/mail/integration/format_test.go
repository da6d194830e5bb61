package integration

import (
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/world"
)

// TestLaterFormatStopsEveryWriter raises an account's format under servers that have already loaded it. One of
// them is configured like mail serve.
func TestLaterFormatStopsEveryWriter(t *testing.T) {
	play(t, func(s *scene) {
		c := s.MailConfig(s.Env, 1, s.Key)
		c.Bucket = must(s.Stores[0].Users(s.ctx))[0].Bucket
		c.K2V.Bucket, c.S3.Name = c.Bucket, c.Bucket
		stores := []*mail.Store{s.Stores[0], s.StartMailServer(s.Env, c)}
		var sessions []*mail.Account
		for _, store := range stores {
			sessions = append(sessions, must(store.Login(s.ctx, world.MailAddress, world.MailPassword)))
			check(s.deliver(store, "before"))
		}
		inbox := s.open(sessions[1], "INBOX")
		s.refused("raising the format", mail.RaiseFormatForTest(s.ctx, s.login(2)), mail.ErrUnsupported)
		s.sleep(61 * time.Second)

		contents := func() []any {
			all := []any{len(must(c.S3.List(s.ctx, "", "")).Versions)}
			for _, pk := range must(c.K2V.ListPartitionKeys(s.ctx)) {
				all = append(all, must(c.K2V.ReadBatch(s.ctx, []client.Search{{PK: pk}}))[0].Items)
			}
			return all
		}
		before := contents()
		for i, a := range sessions {
			_, err := stores[i].Login(s.ctx, world.MailAddress, world.MailPassword)
			s.refused("login", err, mail.ErrUnsupported)
			code, _ := mail.SMTPReply(s.deliver(stores[i], "after"))
			s.want("delivery", code, 451)
			_, _, err = a.Append(s.ctx, "INBOX", mail.MessageToAppend{Bytes: []byte("after")})
			s.refused("append", err, mail.ErrUnsupported)
			_, _, err = a.Usage(s.ctx)
			s.refused("usage", err, mail.ErrUnsupported)
			s.refused("subscription", a.Subscribe(s.ctx, "INBOX", false), mail.ErrUnsupported)
			s.refused("password", a.SetPassword(s.ctx, "phone", "a long password"), mail.ErrUnsupported)
		}
		s.refused("checkpoint", mail.CheckpointForTest(s.ctx, inbox), mail.ErrUnsupported)
		s.refused("quota", stores[0].SetQuota(s.ctx, world.MailAddress, 1), mail.ErrUnsupported)
		s.want("contents", contents(), before)
	})
}
