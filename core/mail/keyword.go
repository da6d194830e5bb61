package mail

import (
	"slices"
	"strings"
)

const (
	// KeywordsMax is the maximum number of keywords in a mailbox.
	KeywordsMax = 256
	// keywordLenMax is the maximum length of a keyword in bytes.
	keywordLenMax = 100
)

// LimitKeywords removes from the messages in list the keywords that are too long, or that do not fit in a
// mailbox with the keywords in existing. It returns the keywords that the mailbox has with these messages, and
// the removed keywords.
func LimitKeywords(existing []string, list []MessageToAppend) (kept, dropped []string) {
	kept, fits := slices.Clone(existing), map[string]bool{}
	for _, name := range existing {
		fits[strings.ToLower(name)] = true
	}

	for i := range list {
		names := list[i].Flags.List()
		fitting := slices.DeleteFunc(names, func(name string) bool {
			key := strings.ToLower(name)
			if slices.Contains(systemFlags, name) {
				return false
			} else if _, known := fits[key]; known {
				return !fits[key]
			}
			fits[key] = len(kept) < KeywordsMax && len(name) <= keywordLenMax
			if fits[key] {
				kept = append(kept, name)
			} else {
				dropped = append(dropped, name)
			}
			return !fits[key]
		})
		if len(fitting) < len(names) {
			list[i].Flags = FlagsOf(fitting...)
		}
	}
	return kept, dropped
}

// cachedKeywords returns the keywords in this server's view of a mailbox, or nil if it has no view.
func (a *Account) cachedKeywords(id MailboxID) []string {
	a.lock.Lock()
	defer a.lock.Unlock()
	if m := a.mailboxes[id]; m != nil && m.view != nil {
		return m.view.Keywords
	}
	return nil
}

// Keywords returns the keywords of the messages, sorted.
func (l MessageList) Keywords() []string {
	v := View{Messages: l}
	v.computeTotals()
	return v.Keywords
}
