package mail

import (
	"cmp"
	"slices"
	"strings"
)

// Flags are the flags and keywords of a message, separated by spaces, as IMAP writes them. FlagsOf gives them
// one order, so that they can be compared.
type Flags string

// The flags of IMAP (RFC 9051 §2.3.2).
const (
	Answered = `\Answered`
	Flagged  = `\Flagged`
	Deleted  = `\Deleted`
	Seen     = `\Seen`
	Draft    = `\Draft`
)

var systemFlags = []string{Answered, Flagged, Deleted, Seen, Draft}

// FlagsOf returns the set of some flags. Upper and lower case are the same. A name must have no space.
func FlagsOf(names ...string) Flags {
	var system, keywords []string
	for _, flag := range systemFlags {
		if slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, flag) }) {
			system = append(system, flag)
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(system, func(flag string) bool { return strings.EqualFold(name, flag) }) {
			keywords = append(keywords, name)
		}
	}
	slices.SortStableFunc(keywords, func(a, b string) int {
		return cmp.Compare(strings.ToLower(a), strings.ToLower(b))
	})
	return Flags(strings.Join(append(system, slices.CompactFunc(keywords, strings.EqualFold)...), " "))
}

// List returns the names of the flags.
func (f Flags) List() []string { return strings.Fields(string(f)) }

// Has reports whether a flag is among them, in upper or lower case.
func (f Flags) Has(name string) bool {
	for flag := range strings.SplitSeq(string(f), " ") {
		if strings.EqualFold(flag, name) {
			return true
		}
	}
	return false
}

// Op says how a change treats the flags that a message has.
type Op uint8

// The operations of IMAP's STORE.
const (
	Add     Op = iota + 1 // +FLAGS
	Remove                // -FLAGS
	Replace               // FLAGS
)

// Apply returns the flags after an operation.
func (f Flags) Apply(op Op, with Flags) Flags {
	switch op {
	case Add:
		return FlagsOf(append(f.List(), with.List()...)...)
	case Remove:
		return FlagsOf(slices.DeleteFunc(f.List(), with.Has)...)
	}
	return with
}

// keywords returns the names that are not IMAP's own flags.
func (f Flags) keywords() []string {
	return slices.DeleteFunc(f.List(), func(name string) bool { return slices.Contains(systemFlags, name) })
}
