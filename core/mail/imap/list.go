package imap

import (
	"maps"
	"slices"
	"strings"

	"granary/core/mail"
)

// patternsMax is the maximum total length of the patterns in a LIST command, in bytes.
const patternsMax = 4 << 10

// listCommand holds the arguments of a LIST (RFC 5258) or LSUB command.
type listCommand struct {
	lsub     bool
	extended bool // the command has selection or return options
	patterns []string
	// Selection options.
	onlySubscribed, onlySpecial, recursive bool
	// Return options.
	subscribed, children, special bool
	status                        []string
}

func parseList(p *parser) commandFunc {
	l := &listCommand{extended: p.hasPrefix(" (")}
	p.readOptionsIfAny(func(name string) bool {
		option := map[string]*bool{
			"SUBSCRIBED":     &l.onlySubscribed,
			"SPECIAL-USE":    &l.onlySpecial,
			"RECURSIVEMATCH": &l.recursive,
			"REMOTE":         new(bool),
		}[name]
		return enableOption(option)
	})

	if l.recursive && !l.onlySubscribed && !l.onlySpecial {
		p.fail(statusBad("RECURSIVEMATCH requires another selection option."))
	}
	l.patterns = p.readPatterns()
	if p.accept(" RETURN ") {
		l.extended = true
		p.readOptions(func(name string) bool {
			if name == "STATUS" {
				l.status = p.expectSpace().readStatusItems()
				return true
			}
			return enableOption(map[string]*bool{
				"SUBSCRIBED":  &l.subscribed,
				"CHILDREN":    &l.children,
				"SPECIAL-USE": &l.special,
			}[name])
		})
	}

	all := !l.extended || p.enabled.hasAny(rev2)
	l.subscribed = l.subscribed || l.onlySubscribed
	l.children, l.special = l.children || all, l.special || l.onlySpecial || all
	return l.run
}

// enableOption sets *option to true. It returns false for a nil pointer, which stands for an unknown option.
func enableOption(option *bool) bool {
	if option != nil {
		*option = true
	}
	return option != nil
}

func parseLsub(p *parser) commandFunc {
	l := &listCommand{lsub: true, onlySubscribed: true, recursive: true, special: true, patterns: p.readPatterns()}
	return l.run
}

// readPatterns parses a reference name followed by a pattern or a list of patterns. The results remain in the
// client's encoding.
func (p *parser) readPatterns() (patterns []string) {
	reference, size := p.expectSpace().readAstring(), 0
	pattern := func() {
		var text string
		if p.hasPrefix(`"`) || p.hasPrefix("{") {
			text = p.readString()
		} else {
			text = p.readWhile("a pattern", func(c byte) bool { return isAstringChar(c) || c == '*' || c == '%' })
		}
		size += len(reference) + len(text) + 1
		if size > patternsMax {
			p.fail(statusNo("LIMIT", "The patterns are too long."))
		} else if text != "" {
			patterns = append(patterns, mail.NormalizeName(reference+text))
		}
	}

	if p.expectSpace().hasPrefix("(") {
		p.readList(pattern)
	} else {
		pattern()
	}
	return patterns
}

// matchPattern reports whether a mailbox name matches a LIST pattern, in which * matches any text and %
// matches any text within one hierarchy level. Cost: O(len(pattern) × len(name)).
func matchPattern(pattern, name string) bool {
	fits := make([]bool, len(name)+1) // fits[i]: the pattern so far matches name[:i]
	fits[0] = true
	for _, c := range []byte(pattern) {
		if c == '*' || c == '%' {
			for i := range len(name) {
				fits[i+1] = fits[i+1] || (fits[i] && (c == '*' || name[i] != mail.Separator[0]))
			}
			continue
		}
		for i := len(name); i > 0; i-- {
			fits[i] = fits[i-1] && name[i-1] == c
		}
		fits[0] = false
		if !slices.Contains(fits, true) {
			return false
		}
	}
	return fits[len(name)]
}

// listEntry is a name in the mailbox hierarchy, annotated for a LIST response.
type listEntry struct {
	mail.MailboxInfo
	matched  bool // the name matches a pattern
	selected bool // the name satisfies the selection options
	// These fields report whether some descendant is an existing mailbox, is selected, or is selected but not
	// matched.
	hasChildren, hasSelected, hasUnmatched bool
}

func (e *listEntry) exists() bool { return e.UIDValidity != 0 }

// matchingEntries returns the entries that the command must list, sorted by name.
func (l *listCommand) matchingEntries(s *session, boxes []mail.MailboxInfo) (list []*listEntry) {
	tree := map[string]*listEntry{}
	at := func(name string) *listEntry {
		if tree[name] == nil {
			encoded := s.clientEncodedName(name)
			matched := slices.ContainsFunc(l.patterns, func(pattern string) bool {
				return matchPattern(pattern, encoded) ||
					(name == mail.Inbox && matchPattern(strings.ToUpper(pattern), name))
			})
			tree[name] = &listEntry{MailboxInfo: mail.MailboxInfo{Name: name}, matched: matched}
		}
		return tree[name]
	}

	for _, info := range boxes {
		e := at(info.Name)
		e.MailboxInfo = info
		e.selected = (e.Subscribed || (!l.onlySubscribed && e.exists())) && (e.SpecialUse != "" || !l.onlySpecial)
		for i := range len(e.Name) {
			if e.Name[i] == mail.Separator[0] {
				parent := at(e.Name[:i])
				parent.hasChildren = parent.hasChildren || e.exists()
				parent.hasSelected = parent.hasSelected || e.selected
				parent.hasUnmatched = parent.hasUnmatched || (e.selected && !e.matched)
			}
		}
	}

	all := !l.onlySubscribed && !l.onlySpecial
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		if e := tree[name]; e.matched && (e.selected || (all && e.hasChildren) || (l.recursive && e.hasUnmatched)) {
			list = append(list, e)
		}
	}
	return list
}

func (l *listCommand) run(s *session) error {
	if len(l.patterns) == 0 {
		if !l.lsub && !l.extended {
			s.out.writeLine(`* LIST (\Noselect) "/" ""`)
		}
		return nil
	}

	hasStatus := func(e *listEntry) bool { return l.status != nil && e.selected && e.exists() }
	boxes, views, err := s.account.ListWithViews(s.ctx, func(boxes []mail.MailboxInfo) (wanted []mail.MailboxInfo) {
		if l.status == nil {
			return nil
		}
		for _, e := range l.matchingEntries(s, boxes) {
			if hasStatus(e) {
				wanted = append(wanted, e.MailboxInfo)
			}
		}
		return wanted
	})
	if err != nil {
		return err
	}

	for _, e := range l.matchingEntries(s, boxes) {
		s.out.writeLine(`* %s (%s) "/" %s%s`, s.command.name, l.formatAttributes(e), s.formatMailboxName(e.Name),
			l.childInfo(e))
		if hasStatus(e) {
			s.sendStatus(e.MailboxInfo, views[e.ID], l.status)
		}
	}
	return nil
}

func (l *listCommand) formatAttributes(e *listEntry) string {
	var list []string
	add := func(attribute string, applies bool) {
		if applies {
			list = append(list, attribute)
		}
	}
	add(`\Subscribed`, l.subscribed && e.Subscribed)
	add(`\NonExistent`, l.extended && !e.exists())
	add(`\Noselect`, (l.lsub && !e.Subscribed) || (!l.lsub && !l.extended && !e.exists()))
	add(`\HasChildren`, l.children && e.hasChildren)
	add(`\HasNoChildren`, l.children && !e.hasChildren)
	add(e.SpecialUse, l.special && e.SpecialUse != "")
	return strings.Join(list, " ")
}

// childInfo returns the CHILDINFO item, which names the selection options that the entry's descendants
// satisfy. It is empty if the item does not apply.
func (l *listCommand) childInfo(e *listEntry) string {
	switch {
	case l.lsub || !l.recursive || !e.hasSelected:
		return ""
	case !l.onlySpecial:
		return ` (CHILDINFO ("SUBSCRIBED"))`
	case !l.onlySubscribed:
		return ` (CHILDINFO ("SPECIAL-USE"))`
	}
	return ` (CHILDINFO ("SUBSCRIBED" "SPECIAL-USE"))`
}
