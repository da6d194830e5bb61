package mail

import (
	"cmp"
	"slices"
	"strings"
)

// Flags is the set of a message's system flags and keywords, separated by spaces as in IMAP. FlagsOf produces
// a canonical order, so values can be compared with ==.
type Flags string

// The IMAP system flags (RFC 9051 §2.3.2).
const (
	Answered = `\Answered`
	Flagged  = `\Flagged`
	Deleted  = `\Deleted`
	Seen     = `\Seen`
	Draft    = `\Draft`
)

var systemFlags = []string{Answered, Flagged, Deleted, Seen, Draft}

// FlagsOf returns the canonical set of the named flags. Names are case-insensitive and must not contain
// spaces.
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

// Has reports whether the set contains the named flag, ignoring case.
func (f Flags) Has(name string) bool {
	for flag := range strings.SplitSeq(string(f), " ") {
		if strings.EqualFold(flag, name) {
			return true
		}
	}
	return false
}

// FlagOp specifies how a STORE combines its flags with a message's current flags.
type FlagOp uint8

// The operations of the IMAP STORE command.
const (
	AddFlags     FlagOp = iota + 1 // +FLAGS
	RemoveFlags                    // -FLAGS
	ReplaceFlags                   // FLAGS
)

// Known implements codec.Enum.
func (o FlagOp) Known() bool { return o <= ReplaceFlags }

// Apply returns the result of applying op with the given flags to f.
func (f Flags) Apply(op FlagOp, with Flags) Flags {
	switch op {
	case AddFlags:
		return FlagsOf(append(f.List(), with.List()...)...)
	case RemoveFlags:
		return FlagsOf(slices.DeleteFunc(f.List(), with.Has)...)
	}
	return with
}

// keywordNames returns the flags that are not IMAP system flags.
func (f Flags) keywordNames() []string {
	return slices.DeleteFunc(f.List(), func(name string) bool { return slices.Contains(systemFlags, name) })
}
