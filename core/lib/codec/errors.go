package codec

import (
	"errors"
	"strings"
)

// Error kinds, for use with errors.Is.
var (
	// ErrCorrupt means that the checksum or length of a stored value is wrong. The value must be treated as
	// unreadable rather than absent, and be repaired from other replicas.
	ErrCorrupt = errors.New("corrupt")
	// ErrReadFailed means that the disk has returned an error instead of a stored value. Unlike ErrCorrupt, it is no
	// evidence about the value, which may be intact and readable later.
	ErrReadFailed = errors.New("disk read error")
	// ErrVersion means that the value was written by a newer release of granary.
	ErrVersion = errors.New("unknown version")
	// ErrUnsupported means that the value has a key or an enum value that this release does not know.
	ErrUnsupported = errors.New("unsupported format")
	// ErrKind means that the bytes are a valid value of another kind.
	ErrKind = errors.New("wrong kind")
	// ErrMalformed means that the bytes are not a valid encoding of the requested type.
	ErrMalformed = errors.New("malformed")
	// ErrLimit means that a value exceeds a limit of this package.
	ErrLimit = errors.New("over a limit")
	// ErrText means that a string is not valid UTF-8.
	ErrText = errors.New("invalid UTF-8")
	// ErrType means that a Go type has no encoding.
	ErrType = errors.New("no encoding for this type")
)

const upgradeHint = "upgrade granary to at least the release that wrote this data"

// Error is the type of the errors that this package returns.
type Error struct {
	Op      string // encode, decode or open
	Subject string // the kind of value, or its Go type
	Kind    error  // one of the error kinds; matched by errors.Is
	Cause   error  // may be nil
	Hint    string // suggested remedy; may be empty
}

func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("codec: " + e.Op + " " + e.Subject + ": " + e.Kind.Error())
	if e.Cause != nil {
		b.WriteString(": " + e.Cause.Error())
	}
	if e.Hint != "" {
		b.WriteString("; " + e.Hint)
	}
	return b.String()
}

// Unwrap returns the error's kind and, if present, its cause.
func (e *Error) Unwrap() []error {
	if e.Cause == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Cause}
}
