package s3err

import (
	"cmp"
	"strings"
)

// Sanitize truncates client-supplied text and replaces its control characters, for use in error
// messages and logs.
func Sanitize(s string) string {
	const maxLen = 128
	if len(s) > maxLen {
		s = s[:maxLen] + "…"
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == 0xfffd {
			return '?'
		}
		return r
	}, s)
}

// Error is an S3 error response.
type Error struct {
	*Code
	Message    string   // if empty, the error code's default message is used
	Details    []Detail // additional elements of the error document
	Cause      error    // underlying error; only logged
	RetryAfter int      // Retry-After in seconds; 0 omits the header
}

// Error returns the code, message and cause.
func (e *Error) Error() string {
	s := e.Name + ": " + e.ClientMessage()
	if e.Cause != nil {
		s += ": " + e.Cause.Error()
	}
	return s
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// ClientMessage returns the message to send to the client.
func (e *Error) ClientMessage() string { return cmp.Or(e.Message, e.Code.Message) }

// AddDetail adds an element to the error document and returns e.
func (e *Error) AddDetail(name, value string) *Error {
	e.Details = append(e.Details, Detail{name, value})
	return e
}

// New returns an S3 error with the named code. An empty message selects the code's default message.
func New(name, message string) *Error {
	c := CodeByName[name]
	if c == nil {
		c = CodeByName["InternalError"]
	}
	f := &Error{Code: c, Message: message}
	if c.Status == 503 {
		f.RetryAfter = 2
	}
	return f
}

// Wrap is like New, but also records the cause for the log.
func Wrap(name, message string, cause error) *Error {
	f := New(name, message)
	f.Cause = cause
	return f
}

// InvalidArgument returns an InvalidArgument error for the value of a header or parameter.
func InvalidArgument(name, value, message string) *Error {
	return New("InvalidArgument", message).AddDetail("ArgumentName", name).AddDetail("ArgumentValue", value)
}

// Sentence capitalizes an error text and appends a period.
func Sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}

// Detail is an additional element of an error document, such as the name of the missing key.
type Detail struct{ Name, Value string }
