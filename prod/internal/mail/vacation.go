package mail

import (
	"context"
	"strings"
	"unicode"

	"github.com/emersion/go-smtp"
)

// sendVacationReply sends a recipient's automatic reply to a delivered message, if one is due. A failure is
// only logged, because it must not make the sender deliver the message again.
func (s *Server) sendVacationReply(ctx context.Context, from string, to recipient, message []byte) {
	reply, err := to.user.ClaimVacationReply(ctx, from, message)
	switch {
	case reply == nil:
	case s.Relay == nil:
		local, lookupErr := s.Store.Recipient(ctx, reply.To)
		if err = lookupErr; err == nil {
			err = local.Deliver(ctx, append([]byte("Return-Path: <>\r\n"), reply.Message...))
		}
	default:
		relay := relayTransaction{Relay: s.Relay, host: s.Host, slots: s.relaySlots}
		defer relay.abort()
		international := strings.ContainsFunc(reply.From+reply.To, func(r rune) bool { return r > unicode.MaxASCII })
		if err = relay.begin(ctx, reply.From, "", &smtp.MailOptions{UTF8: international}); err == nil {
			err = relay.addRecipient(reply.To)
		}
		if err == nil {
			err = relay.sendMessage(reply.Message)
		}
	}
	if err != nil {
		s.Env.Warn("vacation reply not sent", "user", to.address, "err", err)
	}
}
