package imap

import (
	"errors"
	"fmt"
	"strings"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// status is a status response (RFC 9051 §7.1). As an error it ends a command, or with BYE the session.
type status struct {
	kind string // OK, NO, BAD or BYE
	code string // without its brackets; may be empty
	text string
}

// textMax is the length of the longest text in a status, which may quote the client.
const textMax = 300

// Error returns the response without its tag. It is one line of ASCII, whatever the text has.
func (s *status) Error() string {
	text := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s.text[:min(len(s.text), textMax)])
	if s.code == "" {
		return s.kind + " " + text
	}
	return s.kind + " [" + s.code + "] " + text
}

func no(code, text string) *status  { return &status{"NO", code, text} }
func bye(code, text string) *status { return &status{"BYE", code, text} }

func bad(format string, args ...any) *status { return &status{"BAD", "", fmt.Sprintf(format, args...)} }

var (
	errLogout      = bye("", "Logging out.")
	errDeleted     = bye("", "The selected mailbox was deleted.")
	errTooLong     = bye("", "The command is too long.")
	errUnavailable = no("UNAVAILABLE", "The store is out of reach. Try again later.")
	errMemory      = no("UNAVAILABLE", "Too many large messages are in transfer. Try again later.")
	errReadOnly    = no("READ-ONLY", "The mailbox was opened by EXAMINE. Open it by SELECT.")
	errExpunged    = no("EXPUNGEISSUED", "Some of the messages were expunged.")
	errUIDRequired = &status{"BAD", "UIDREQUIRED", "UIDONLY is enabled: name messages by their UIDs."}
)

// codes has the response code (RFC 5530) of each kind of error.
var codes = []struct {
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
	{mime.ErrEncoding, "UNKNOWN-CTE"},
}

// statusOf returns what a client is told of an error.
func statusOf(err error) *status {
	if s, ok := errors.AsType[*status](err); ok {
		return s
	}
	for _, c := range codes {
		if errors.Is(err, c.kind) {
			return no(c.code, err.Error())
		}
	}
	return errUnavailable
}

// tryCreate returns the error of a command that adds messages to a mailbox.
func tryCreate(err error) error {
	if errors.Is(err, mail.ErrNoMailbox) {
		return no("TRYCREATE", err.Error())
	}
	return err
}
