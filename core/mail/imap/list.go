package imap

import (
	"maps"
	"slices"
	"strings"

	"granary/core/mail"
)

// patternsMax is the length of all patterns of a command together, in bytes.
const patternsMax = 4 << 10

// listing is the command LIST (RFC 5258), or LSUB.
type listing struct {
	lsub     bool
	extended bool // it has options
	patterns []string
	// The options that choose mailboxes.
	onlySubscribed, onlySpecial, recursive bool
	// The options that say what is told of them.
	subscribed, children, special bool
	status                        []string
}

func parseList(p *parser) action {
	l := &listing{extended: p.at(" (")}
	p.options(func(name string) bool {
		option := map[string]*bool{"SUBSCRIBED": &l.onlySubscribed, "SPECIAL-USE": &l.onlySpecial,
			"RECURSIVEMATCH": &l.recursive, "REMOTE": new(bool)}[name]
		return turnOn(option)
	})
	if l.recursive && !l.onlySubscribed && !l.onlySpecial {
		p.refuse(bad("RECURSIVEMATCH needs another option."))
	}
	l.patterns = p.patterns()
	if p.accept(" RETURN ") {
		l.extended = true
		p.words(func(name string) bool {
			if name == "STATUS" {
				l.status = p.space().statusItems()
				return true
			}
			return turnOn(map[string]*bool{"SUBSCRIBED": &l.subscribed, "CHILDREN": &l.children,
				"SPECIAL-USE": &l.special}[name])
		})
	}
	all := !l.extended || p.enabled.has(rev2)
	l.subscribed = l.subscribed || l.onlySubscribed
	l.children, l.special = l.children || all, l.special || l.onlySpecial || all
	return l.run
}

// turnOn sets an option, and reports whether there is one.
func turnOn(option *bool) bool {
	if option != nil {
		*option = true
	}
	return option != nil
}

func parseLsub(p *parser) action {
	l := &listing{lsub: true, onlySubscribed: true, recursive: true, special: true, patterns: p.patterns()}
	return l.run
}

// patterns reads a reference, and a pattern or a list of them. They stay in the client's encoding.
func (p *parser) patterns() (patterns []string) {
	reference, size := p.space().astring(), 0
	pattern := func() {
		var text string
		if p.at(`"`) || p.at("{") {
			text = p.string()
		} else {
			text = p.span("a pattern", func(c byte) bool { return isAstring(c) || c == '*' || c == '%' })
		}
		if size += len(reference) + len(text) + 1; size > patternsMax {
			p.refuse(no("LIMIT", "The patterns are too long."))
		} else if text != "" {
			patterns = append(patterns, withInbox(reference+text))
		}
	}
	if p.space().at("(") {
		p.list(pattern)
	} else {
		pattern()
	}
	return patterns
}

// withInbox returns a pattern in which INBOX, if it is the first level, is in upper case.
func withInbox(pattern string) string {
	if first, _, _ := strings.Cut(pattern, mail.Separator); strings.EqualFold(first, mail.Inbox) {
		return mail.Inbox + pattern[len(first):]
	}
	return pattern
}

// matches reports whether a name fits a pattern, where * is any text and % any text within a level.
// Cost: at most the product of their lengths.
func matches(pattern, name string) bool {
	fits := make([]bool, len(name)+1) // whether the pattern so far fits name[:i]
	fits[0] = true
	for _, c := range []byte(pattern) {
		if c == '*' || c == '%' {
			for i := range len(name) {
				fits[i+1] = fits[i+1] || fits[i] && (c == '*' || name[i] != mail.Separator[0])
			}
			continue
		}
		for i := len(name); i > 0; i-- {
			fits[i] = fits[i-1] && name[i-1] == c
		}
		if fits[0] = false; !slices.Contains(fits, true) {
			return false
		}
	}
	return fits[len(name)]
}

// entry is a name in the tree of mailboxes.
type entry struct {
	mail.Info
	matched bool // by a pattern
	chosen  bool // by the options
	// These say what is below the name: a mailbox, a chosen name, and a chosen name that is not matched.
	hasChildren, hasChosen, hasUnmatched bool
}

func (e *entry) exists() bool { return e.UIDValidity != 0 }

// entries returns the names that the command lists, in order.
func (l *listing) entries(s *session, boxes []mail.Info) (list []*entry) {
	tree := map[string]*entry{}
	at := func(name string) *entry {
		if tree[name] == nil {
			encoded := s.encoded(name)
			matched := slices.ContainsFunc(l.patterns, func(pattern string) bool {
				return matches(pattern, encoded) ||
					name == mail.Inbox && matches(strings.ToUpper(pattern), name)
			})
			tree[name] = &entry{Info: mail.Info{Name: name}, matched: matched}
		}
		return tree[name]
	}
	for _, info := range boxes {
		e := at(info.Name)
		e.Info = info
		e.chosen = (e.Subscribed || !l.onlySubscribed && e.exists()) && (e.Use != "" || !l.onlySpecial)
		for i := range len(e.Name) {
			if e.Name[i] == mail.Separator[0] {
				parent := at(e.Name[:i])
				parent.hasChildren = parent.hasChildren || e.exists()
				parent.hasChosen = parent.hasChosen || e.chosen
				parent.hasUnmatched = parent.hasUnmatched || e.chosen && !e.matched
			}
		}
	}
	all := !l.onlySubscribed && !l.onlySpecial
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		if e := tree[name]; e.matched && (e.chosen || all && e.hasChildren || l.recursive && e.hasUnmatched) {
			list = append(list, e)
		}
	}
	return list
}

func (l *listing) run(s *session) error {
	if len(l.patterns) == 0 {
		if !l.lsub && !l.extended {
			s.out.line(`* LIST (\Noselect) "/" ""`)
		}
		return nil
	}
	hasStatus := func(e *entry) bool { return l.status != nil && e.chosen && e.exists() }
	boxes, views, err := s.account.List(s.ctx, func(boxes []mail.Info) (wanted []mail.Info) {
		if l.status == nil {
			return nil
		}
		for _, e := range l.entries(s, boxes) {
			if hasStatus(e) {
				wanted = append(wanted, e.Info)
			}
		}
		return wanted
	})
	if err != nil {
		return err
	}
	for _, e := range l.entries(s, boxes) {
		s.out.line(`* %s (%s) "/" %s%s`, s.command.name, l.attributes(e), s.mailbox(e.Name), l.childInfo(e))
		if hasStatus(e) {
			s.tellStatus(e.Info, views[e.ID], l.status)
		}
	}
	return nil
}

func (l *listing) attributes(e *entry) string {
	var list []string
	add := func(attribute string, applies bool) {
		if applies {
			list = append(list, attribute)
		}
	}
	add(`\Subscribed`, l.subscribed && e.Subscribed)
	add(`\NonExistent`, l.extended && !e.exists())
	add(`\Noselect`, l.lsub && !e.Subscribed || !l.lsub && !l.extended && !e.exists())
	add(`\HasChildren`, l.children && e.hasChildren)
	add(`\HasNoChildren`, l.children && !e.hasChildren)
	add(e.Use, l.special && e.Use != "")
	return strings.Join(list, " ")
}

// childInfo says by which options names below an entry are chosen.
func (l *listing) childInfo(e *entry) string {
	switch {
	case l.lsub || !l.recursive || !e.hasChosen:
		return ""
	case !l.onlySpecial:
		return ` (CHILDINFO ("SUBSCRIBED"))`
	case !l.onlySubscribed:
		return ` (CHILDINFO ("SPECIAL-USE"))`
	}
	return ` (CHILDINFO ("SUBSCRIBED" "SPECIAL-USE"))`
}
