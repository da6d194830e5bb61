package imap

import (
	"errors"
	"fmt"
	"strings"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// statusResponse is an IMAP status response (RFC 9051 §7.1). Returned as an error, it ends the command, or
// the whole session if it is a BYE.
type statusResponse struct {
	kind string // OK, NO, BAD or BYE
	code string // response code without brackets; may be empty
	text string
}

// statusTextMax is the length at which a status response's text is truncated, since it may quote client
// input.
const statusTextMax = 300

// Error formats the response without its tag. The result is always a single line of printable ASCII.
func (s *statusResponse) Error() string {
	text := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s.text[:min(len(s.text), statusTextMax)])
	if s.code == "" {
		return s.kind + " " + text
	}
	return s.kind + " [" + s.code + "] " + text
}

func statusNo(code, text string) *statusResponse  { return &statusResponse{"NO", code, text} }
func statusBye(code, text string) *statusResponse { return &statusResponse{"BYE", code, text} }

func statusBad(format string, args ...any) *statusResponse {
	return &statusResponse{"BAD", "", fmt.Sprintf(format, args...)}
}

var (
	errLogout         = statusBye("", "Logging out.")
	errMailboxDeleted = statusBye("", "The selected mailbox was deleted.")
	errTooLong        = statusBye("", "The command is too long.")
	errUnavailable    = statusNo("UNAVAILABLE", "The mail store is unavailable. Try again later.")
	errMemory         = statusNo("UNAVAILABLE", "Too many large transfers are in progress. Try again later.")
	errReadOnly       = statusNo("READ-ONLY", "The mailbox was opened read-only with EXAMINE. Use SELECT to "+
		"modify it.")
	errExpunged = statusNo("EXPUNGEISSUED", "Some of the messages were expunged.")
)

// responseCodes maps sentinel errors to IMAP response codes (RFC 5530).
var responseCodes = []struct {
	kind error
	code string
}{
	{mail.ErrPassword, "AUTHENTICATIONFAILED"},
	{mail.ErrNoMailbox, "NONEXISTENT"},
	{mail.ErrNoMessage, "EXPUNGEISSUED"},
	{mail.ErrExists, "ALREADYEXISTS"},
	{mail.ErrInvalid, "CANNOT"},
	{mail.ErrLimit, "LIMIT"},
	{mail.ErrTooBig, "TOOBIG"},
	{mail.ErrQuota, "OVERQUOTA"},
	{mail.ErrDamaged, "CORRUPTION"},
	{mime.ErrUnknownEncoding, "UNKNOWN-CTE"},
}

// statusForError converts an error to the status response for the client. Unrecognized errors become NO
// [UNAVAILABLE].
func statusForError(err error) *statusResponse {
	if s, ok := errors.AsType[*statusResponse](err); ok {
		return s
	}
	for _, c := range responseCodes {
		if errors.Is(err, c.kind) {
			return statusNo(c.code, err.Error())
		}
	}
	return errUnavailable
}

// withTryCreate converts ErrNoMailbox for the destination of an APPEND, COPY or MOVE to NO [TRYCREATE].
func withTryCreate(err error) error {
	if errors.Is(err, mail.ErrNoMailbox) {
		return statusNo("TRYCREATE", err.Error())
	}
	return err
}
