package quorum

import (
	"errors"
	"fmt"
	"strings"

	"granary/core/layout"
	"granary/core/rt"
)

// Sentinel errors for use with errors.Is.
var (
	// ErrUnavailable indicates that too few replicas responded.
	ErrUnavailable = errors.New("not enough replicas answered")
	// ErrUnknown indicates that a write may have taken effect, or may still do so. An error that matches it
	// also matches ErrUnavailable.
	ErrUnknown = errors.New("outcome unknown")
	// ErrSilent is the cause reported for a replica that did not respond in time.
	ErrSilent = errors.New("no answer")
)

// ReplicaCause is one replica's error.
type ReplicaCause struct {
	Node string // the node's name and zone
	Err  error
}

// Error describes an operation that failed to reach a quorum.
type Error struct {
	Op      string // "read" or "write"
	Subject string
	Need    int // number of responses needed
	Got     int
	Of      int // number of replicas asked; 0 if none
	Unknown bool
	// Zones describes the zones missing from the quorum, if quorums count zones. Need, Got and Of are then
	// numbers of zones.
	Zones  []string
	Causes []ReplicaCause
}

// SetCounts sets Need, Got, Of and Zones for a write quorum of set, given the nodes that have answered.
func (e *Error) SetCounts(set layout.QuorumSet, answered func(rt.NodeID) bool) {
	e.Need = set.Write
	e.Of = len(set.Nodes)
	e.Zones = set.ZonesBelowQuorum(answered)
	e.Got = layout.CountNodes(set.Nodes, answered)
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

	var causes []string
	for _, c := range e.Causes {
		causes = append(causes, fmt.Sprintf("%s: %v", c.Node, c.Err))
	}
	if len(causes) > 0 {
		fmt.Fprintf(&b, " (%s)", strings.Join(causes, "; "))
	}
	if e.Unknown {
		b.WriteString("; the write may have happened, or may still happen")
	}
	return b.String()
}

// CoordinatorError returns the error for an operation that failed on the coordinator itself.
func CoordinatorError(op, subject string, cause error, unknown bool) *Error {
	return &Error{Op: op, Subject: subject, Unknown: unknown, Causes: []ReplicaCause{{Node: "this node", Err: cause}}}
}

// WrapPartialFailure wraps the error of a multi-step operation in which one step failed after an earlier step may
// have taken effect. The result always matches ErrUnknown, except that it is nil if err is nil.
func WrapPartialFailure(subject string, err error) error {
	if err == nil || errors.Is(err, ErrUnknown) {
		return err
	}
	return &Error{Op: "write", Subject: subject, Unknown: true, Causes: []ReplicaCause{{Node: "one step", Err: err}}}
}

// BlockedBy reports whether err is an *Error in which so many replicas failed with reason that the rest
// cannot form a quorum.
func BlockedBy(err, reason error) bool {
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
	return target == ErrUnavailable || (target == ErrUnknown && e.Unknown)
}

// Unwrap returns the replicas' errors.
func (e *Error) Unwrap() []error {
	errs := make([]error, len(e.Causes))
	for i, c := range e.Causes {
		errs[i] = c.Err
	}
	return errs
}
