package mail

import (
	"encoding/hex"
	"slices"
	"time"

	coremime "granary/core/mail/mime"
)

// droppedFields lists the header fields that are removed from a submitted message. Bcc and Resent-Bcc would
// disclose the blind recipients (RFC 5322 §3.6.3). With the others, a user could forge statements of the
// receiving server (RFC 8601 §5, RFC 5321 §4.4).
var droppedFields = []string{"Bcc", "Resent-Bcc", "Authentication-Results", "Return-Path"}

// completeHeader removes the droppedFields from a submitted message, and adds Date and Message-ID if they are
// missing (RFC 6409 §8.2, §8.3). It does so with a relay too, since not every relay does. It overwrites
// message.
func (s *Server) completeHeader(message []byte) []byte {
	kept := 0
	read := 0
	hasDate := false
	hasID := false
	for f := range coremime.Fields(message) {
		hasDate, hasID = hasDate || f.HasName("Date"), hasID || f.HasName("Message-ID")
		if !slices.ContainsFunc(droppedFields, f.HasName) {
			kept += copy(message[kept:], f.Raw)
		}
		read += len(f.Raw)
	}
	var added []byte
	if !hasDate {
		added = append(added, "Date: "+s.Env.Wall().Format(time.RFC1123Z)+"\r\n"...)
	}
	if !hasID {
		added = append(added, "Message-ID: <"+hex.EncodeToString(s.Env.Secret(16))+"@"+s.Host+">\r\n"...)
	}
	return slices.Replace(slices.Delete(message, kept, read), 0, 0, added...)
}
