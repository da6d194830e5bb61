package quorum

import (
	"errors"
	"fmt"
	"strings"

	"granary/core/layout"
	"granary/core/rt"
)

// Kinds of errors, for errors.Is.
var (
	// ErrUnavailable means that too few replicas answered.
	ErrUnavailable = errors.New("not enough replicas answered")
	// ErrUnknown means that a write may have taken effect, or may yet. Such an error is ErrUnavailable too.
	ErrUnknown = errors.New("outcome unknown")
	// ErrSilent is the cause given for a replica that did not answer in time.
	ErrSilent = errors.New("no answer")
)

// Cause is one replica's error.
type Cause struct {
	Node string // name and zone
	Err  error
}

// Error says which quorum was missed.
type Error struct {
	Op      string // "read" or "write"
	Subject string
	Need    int // answers needed
	Got     int
	Of      int // replicas asked; 0 if none was
	Unknown bool
	// Zones are the zones that the quorum lacks, where voters count by zones. Need, Got and Of count zones
	// then.
	Zones  []string
	Causes []Cause
}

// Lack fills in the quorum that is missed, where only the nodes that answered reports gave an answer.
func (e *Error) Lack(set layout.Set, answered func(rt.NodeID) bool) {
	e.Need, e.Of, e.Zones = set.Write, len(set.Nodes), set.Lacking(answered)
	e.Got = layout.Count(set.Nodes, answered)
	if set.Zones != nil {
		e.Of, e.Got = len(set.Zones), len(set.Zones)-len(e.Zones)
	}
}

func (e *Error) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s", e.Op, e.Subject)
	switch {
	case len(e.Zones) > 0:
		fmt.Fprintf(&b, ": %d of %d zones needed, %d answered, missing %s", e.Need, e.Of, e.Got,
			strings.Join(e.Zones, " and "))
	case e.Of > 0:
		fmt.Fprintf(&b, ": %d of %d replicas needed, %d answered", e.Need, e.Of, e.Got)
	}
	for i, c := range e.Causes {
		sep := "; "
		if i == 0 {
			sep = " ("
		}
		fmt.Fprintf(&b, "%s%s: %v", sep, c.Node, c.Err)
	}
	if len(e.Causes) > 0 {
		b.WriteByte(')')
	}
	if e.Unknown {
		b.WriteString("; the write may have happened, or may yet")
	}
	return b.String()
}

// Incomplete returns the error of an operation with several steps, of which one failed with err after an
// earlier one may have taken effect. It is ErrUnknown whatever err is, and wraps err. It returns nil for nil.
func Incomplete(subject string, err error) error {
	if err == nil || errors.Is(err, ErrUnknown) {
		return err
	}
	return &Error{Op: "write", Subject: subject, Unknown: true, Causes: []Cause{{Node: "one step", Err: err}}}
}

// Prevented reports whether so many replicas failed for a reason that the others are no quorum.
func Prevented(err, reason error) bool {
	var e *Error
	if !errors.As(err, &e) || len(e.Zones) > 0 {
		return false
	}
	n := 0
	for _, c := range e.Causes {
		if errors.Is(c.Err, reason) {
			n++
		}
	}
	return n > e.Of-e.Need
}

// Is matches ErrUnavailable, and ErrUnknown if the outcome is unknown.
func (e *Error) Is(target error) bool {
	return target == ErrUnavailable || target == ErrUnknown && e.Unknown
}

// Unwrap returns the replicas' errors.
func (e *Error) Unwrap() []error {
	errs := make([]error, len(e.Causes))
	for i, c := range e.Causes {
		errs[i] = c.Err
	}
	return errs
}
