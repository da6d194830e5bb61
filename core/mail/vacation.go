package mail

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	stdmime "mime"
	"mime/quotedprintable"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"granary/core/lib/codec"
	"granary/core/mail/mime"
)

const (
	// vacationInterval is the minimum time between two replies to one sender (RFC 3834 §2).
	vacationInterval = 7 * 24 * time.Hour
	vacationTextMax  = 8 << 10 // bytes
	subjectLenMax    = 200     // bytes
)

// Vacation is a user's automatic reply. It is stored unencrypted, because it is sent while the user is not
// logged in. The zero value sends no replies.
type Vacation struct {
	Subject string `cbor:"1,keyasint,omitempty"` // empty: "Auto: " and the subject of the original
	Text    string `cbor:"2,keyasint,omitempty"`
	// Replies are sent from Start until just before End, in Unix seconds. An End of 0 means no end.
	Start int64 `cbor:"3,keyasint,omitempty"`
	End   int64 `cbor:"4,keyasint,omitempty"`
}

// Vacation returns the user's automatic reply, as of the last login or at most a minute ago.
func (a *Account) Vacation(ctx context.Context) (Vacation, error) {
	p, err := a.recentProfile(ctx)
	if err != nil {
		return Vacation{}, err
	}
	return p.Vacation, nil
}

// SetVacation replaces the user's automatic reply. All servers use it within about a minute. A sender who
// received a different reply earlier receives this one too.
//
// Errors: ErrInvalid.
func (a *Account) SetVacation(ctx context.Context, v Vacation) error {
	switch {
	case (v != Vacation{} && strings.TrimSpace(v.Text) == "") || len(v.Text) > vacationTextMax ||
		!utf8.ValidString(v.Text):
		return fmt.Errorf("%w vacation reply: its text must be 1 to %d bytes long", ErrInvalid, vacationTextMax)
	case len(v.Subject) > subjectLenMax || !utf8.ValidString(v.Subject) ||
		strings.ContainsFunc(v.Subject, unicode.IsControl):
		return fmt.Errorf("%w vacation reply: its subject must be one line of at most %d bytes", ErrInvalid,
			subjectLenMax)
	case v.End != 0 && v.End <= max(v.Start, a.env.Wall().Unix()):
		return fmt.Errorf("%w vacation reply: its end must be in the future, and after its start", ErrInvalid)
	}
	return a.updateProfile(ctx, func(p *profile) error {
		p.Vacation = v
		return nil
	})
}

// Reply is an automatic reply. It must be sent with an empty envelope sender (RFC 3834 §3.3).
type Reply struct {
	From, To string
	Message  []byte
}

// ClaimVacationReply returns the automatic reply to a delivered message from the given envelope sender, or
// nil if none is due. Of all calls on all servers, at most one per sender and vacationInterval returns a
// reply. The claim is recorded first, so a reply that the caller fails to send is not repeated.
//
// Mail to a shared alias or a catch-all gets no reply.
func (r *Recipient) ClaimVacationReply(ctx context.Context, sender string, message []byte) (*Reply, error) {
	u := r.users[0]
	p, err := u.recentProfile(ctx)
	if err != nil || len(r.users) > 1 || r.catchAll {
		return nil, err
	}

	v := p.Vacation
	now := u.env.Wall().Unix()
	own := []string{p.Address, NormalizeAddress(r.address)}
	if v.Text == "" || now < v.Start || (v.End != 0 && now >= v.End) || !deservesReply(sender, own, message) {
		return nil, nil
	}

	f, err := u.cachedFilingTable(ctx)
	if err != nil || f.chooseMailbox(message) == f.Junk {
		return nil, err
	}

	// The key covers the reply's text, so a changed reply is sent again. It is a keyed hash, so that it does
	// not name the sender.
	h := hmac.New(sha256.New, p.Salt)
	fmt.Fprintf(h, "%q %q %d %q", v.Subject, v.Text, v.Start, NormalizeAddress(sender))
	key, due := "vacation/"+hex.EncodeToString(h.Sum(nil)), false
	err = u.bucket.updateItem(ctx, receiptPartition, key, func(old []byte) ([]byte, error) {
		last, err := decodeUnencrypted[int64](old, kindReceipt)
		due = err == nil && now-last >= int64(vacationInterval/time.Second)
		if !due {
			return old, err
		}
		return codec.Seal(kindReceipt, 1, now)
	})
	if err != nil || !due {
		return nil, err
	}

	from := p.Address
	if isPlainAddress(r.address) { // do not reveal the address behind an alias
		from = r.address
	}
	return &Reply{from, sender, u.composeReply(v, from, sender, message)}, nil
}

// isPlainAddress reports whether an address can be written into a header field without quoting.
func isPlainAddress(address string) bool {
	_, err := canonicalAddress(address)
	return err == nil && !strings.ContainsAny(address, `()[]\:`)
}

// isRobot reports whether an address conventionally belongs to a program (RFC 5230 §4.6).
func isRobot(address string) bool {
	name, _, _ := strings.Cut(strings.ToLower(address), "@")
	name, _, _ = strings.Cut(name, "+")
	return slices.Contains([]string{"mailerdaemon", "listserv", "majordomo", "postmaster", "noreply", "donotreply"},
		strings.NewReplacer("-", "", "_", "", ".", "").Replace(name)) || strings.HasPrefix(name, "owner-") ||
		strings.HasSuffix(name, "-request") || strings.HasSuffix(name, "-bounces")
}

// isAutomatic reports whether a header field marks a message as sent by a program or through a mailing list.
func isAutomatic(f mime.Field) bool {
	switch word := firstWord(f.Value); {
	case f.HasName("Auto-Submitted"):
		return word != "no"
	case f.HasName("Precedence"):
		return word == "bulk" || word == "list" || word == "junk"
	case f.HasName("Content-Type"):
		return word == "multipart/report"
	case f.HasName("X-Auto-Response-Suppress"): // Exchange's convention
		list := bytes.ToLower(f.Value)
		return word == "all" || bytes.Contains(list, []byte("oof")) || bytes.Contains(list, []byte("autoreply"))
	}
	return bytes.HasPrefix(bytes.ToLower(f.Name), []byte("list-"))
}

// deservesReply applies the rules against loops and backscatter of RFC 3834 §2 and RFC 5230 §4.5 and §4.6: a
// person other than the user must have written to one of the user's own addresses by name.
func deservesReply(sender string, own []string, message []byte) bool {
	isOwn := func(address string) bool {
		return slices.Contains(own, NormalizeAddress(address))
	}
	if !isPlainAddress(sender) || isRobot(sender) || isOwn(sender) || isMarkedSpam(message) ||
		mime.HeaderSize(message) > matchBytesMax {
		return false
	}
	addressed := false
	for f := range mime.Fields(message) {
		if isAutomatic(f) {
			return false
		}
		if slices.ContainsFunc([]string{"To", "Cc", "Bcc", "Resent-To", "Resent-Cc", "Resent-Bcc"}, f.HasName) {
			addressed = addressed || slices.ContainsFunc(f.AddrSpecs(), isOwn)
		}
	}
	return addressed
}

// messageIDs returns the well-formed message IDs in a header field.
func messageIDs(f mime.Field) []string {
	return slices.DeleteFunc(strings.Fields(string(f.Value)), func(id string) bool {
		return len(id) > 250 || !strings.HasPrefix(id, "<") || !strings.HasSuffix(id, ">") ||
			strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' })
	})
}

// composeReply returns the automatic reply to a message (RFC 3834 §3). It does not quote the original's body.
func (s *server) composeReply(v Vacation, from, to string, original []byte) []byte {
	subject := "Automated reply"
	var parent, references []string
	for f := range mime.Fields(original) {
		switch {
		case f.HasName("Subject"):
			subject = "Auto: " + strings.Join(strings.FieldsFunc(f.DecodedValue(), unicode.IsControl), " ")
			subject = strings.ToValidUTF8(subject[:min(len(subject), subjectLenMax)], "")
		case f.HasName("Message-ID"):
			parent = messageIDs(f)
		case f.HasName("References"):
			references = messageIDs(f)
		}
	}

	if v.Subject != "" {
		subject = v.Subject
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, "From: <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%x%s>\r\n", from, to,
		strings.ReplaceAll(stdmime.QEncoding.Encode("utf-8", subject), "?= =?", "?=\r\n =?"),
		s.env.Wall().Format(time.RFC1123Z), s.env.Secret(16), from[strings.IndexByte(from, '@'):])
	if len(parent) > 0 {
		references = append(references[max(0, len(references)-20):], parent[0])
		fmt.Fprintf(&b, "In-Reply-To: %s\r\nReferences: %s\r\n", parent[0], strings.Join(references, "\r\n "))
	}

	b.WriteString("Auto-Submitted: auto-replied\r\nX-Auto-Response-Suppress: All\r\nMIME-Version: 1.0\r\n" +
		"Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	w := quotedprintable.NewWriter(&b)
	fmt.Fprintln(w, strings.TrimRight(v.Text, "\r\n"))
	w.Close() // writing to a bytes.Buffer cannot fail
	return b.Bytes()
}
