package imap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"granary/core/mail"
	"granary/core/mail/mime"
	"granary/core/rt"
)

// searchTasks is how many messages a SEARCH reads at the same time.
const searchTasks = 16

// search is the command SEARCH.
type search struct {
	key      key
	modSeq   bool // a key tests it, so the answer has it too
	numbered bool // a key has sequence numbers
	// extended says that the answer is ESEARCH (RFC 4731). The other fields are its options.
	extended                   bool
	min, max, all, count, save bool
	page                       page
}

func parseSearch(p *parser) action {
	c := &search{extended: p.enabled.has(rev2)}
	if !p.uid && p.enabled.has(uidOnly) {
		p.refuse(errUIDRequired)
	}
	if p.accept(" RETURN ") {
		c.extended = true
		p.words(func(name string) bool {
			if name == "PARTIAL" && c.page.first == 0 {
				c.page = p.space().page()
				return true
			}
			return turnOn(map[string]*bool{"MIN": &c.min, "MAX": &c.max, "ALL": &c.all, "COUNT": &c.count,
				"SAVE": &c.save}[name])
		})
	}
	if c.all && c.page.first > 0 {
		p.refuse(bad("ALL and PARTIAL exclude each other."))
	}
	c.all = c.all || !c.save && !c.tells()
	charset := "UTF-8"
	if p.accept(" CHARSET ") {
		charset = p.astring()
	}
	keys := keyParser{parser: p.space(), charset: charset}
	c.key = keys.keys()
	c.modSeq, c.numbered = keys.modSeq, keys.numbered
	if _, known := mime.FromCharset("", charset); !known {
		return func(s *session) error {
			c.remember(s, nil)
			return no("BADCHARSET (UTF-8 US-ASCII)", "Search in UTF-8.")
		}
	}
	return c.run
}

// tells reports whether the client wants a response.
func (c *search) tells() bool { return c.min || c.max || c.all || c.count || c.page.first > 0 }

// remember keeps a result as $, if the client wants that (RFC 5182).
func (c *search) remember(s *session, indexes []int) {
	if c.save {
		s.box.saved = s.box.uids(indexes)
	}
}

func (c *search) run(s *session) error {
	s.command.keepNumbers = s.command.keepNumbers || c.numbered
	if c.modSeq {
		s.enable(condStore)
	}
	if err := s.refresh(); err != nil {
		return err
	}
	found, err := c.find(s)
	if err != nil {
		c.remember(s, nil)
		return err
	}
	returned := c.returned(found)
	c.remember(s, returned)
	highest := uint64(0)
	for i := 0; c.modSeq && i < len(returned); i++ {
		highest = max(highest, s.box.messages.At(returned[i]).ModSeq)
	}
	if !c.extended {
		tellSearch(s, found, highest)
	} else if c.tells() {
		c.tellExtended(s, found, highest)
	}
	return nil
}

// returned returns those of the messages that were found that the options name.
func (c *search) returned(found []int) (some []int) {
	if c.all || c.count || !c.tells() || len(found) == 0 {
		return found
	}
	if c.min {
		some = append(some, found[0])
	}
	if c.page.first > 0 {
		some = append(some, c.page.of(found)...)
	}
	if c.max {
		some = append(some, found[len(found)-1])
	}
	return slices.Compact(some)
}

// find returns the indexes of the messages that match, ascending. If only a page is wanted, it stops when
// that is full.
func (c *search) find(s *session) (found []int, err error) {
	enough := int64(math.MaxInt64)
	if c.page.first > 0 && !c.min && !c.max && !c.count {
		enough = c.page.last
	}
	var open []int // the view does not decide them
	n, m := s.box.messages.Len(), &candidate{box: s.box}
	for k := 0; k < n && int64(len(found)) < enough; k++ {
		if m.index = k; c.page.backwards {
			m.index = n - 1 - k
		}
		switch c.key(m) {
		case surely:
			found = append(found, m.index)
		case perhaps:
			open = append(open, m.index)
		}
		if len(open) == summaryBatch || len(open) > 0 && (k == n-1 || int64(len(found)) >= enough) {
			more, err := c.decide(s, open)
			if err != nil {
				return nil, err
			}
			found, open = append(found, more...), open[:0]
		}
	}
	slices.Sort(found)
	return found, nil
}

// decide returns those of some messages that match. It reads their summaries, and then the text of those that
// need it. A message whose content is gone does not match.
func (c *search) decide(s *session, indexes []int) (found []int, err error) {
	list, err := s.contents(indexes)
	if err != nil {
		return nil, err
	}
	verdicts := make([]verdict, len(list))
	var open []int
	for k, m := range list {
		if m.err != nil {
			continue
		}
		header := m.summary.Header
		verdicts[k] = c.key(&candidate{box: s.box, index: m.index, hasHeader: header != nil, header: header})
		if verdicts[k] == perhaps {
			open = append(open, k)
		}
	}
	reading, stop := s.env.WithCancel(s.ctx) // One failure is enough: others would each wait as long.
	defer stop()
	read := func(ctx context.Context, i int) (err error) {
		if verdicts[open[i]], err = c.read(ctx, s, &list[open[i]]); err == nil || ctx.Err() != nil {
			return nil
		}
		stop()
		return err
	}
	err = rt.Each(reading, s.env, "imap search", searchTasks, len(open), read)
	for k, v := range verdicts {
		if v == surely {
			found = append(found, indexes[k])
		}
	}
	return found, errors.Join(err, s.ctx.Err())
}

// read decides about a message by its whole text.
func (c *search) read(ctx context.Context, s *session, m *content) (verdict, error) {
	size := m.summary.Size
	if err := ctx.Err(); err != nil {
		return never, err
	}
	memory := 8 * size // as it is, decoded, and twice as UTF-8, where a byte can become three
	if err := s.presence.searchTurn.Lock(ctx); err != nil {
		return never, err
	}
	err := s.searches.Acquire(ctx, memory)
	if s.presence.searchTurn.Unlock(); err != nil {
		return never, err
	}
	defer s.searches.Release(memory)
	text, err := s.load(ctx, m.summary, extent{0, size})
	switch {
	case errors.Is(err, mail.ErrNoMessage):
		return never, nil
	case err != nil:
		return never, err
	}
	return c.key(&candidate{box: s.box, index: m.index, hasHeader: true, header: text,
		text: text, root: m.summary.Root}), nil
}

// number returns the number by which the client of a command knows a message.
func (s *session) number(i int) uint64 {
	if s.command.uid {
		return uint64(s.box.messages.At(i).UID)
	}
	return uint64(i + 1)
}

func tellSearch(s *session, found []int, modSeq uint64) {
	s.out.text("* SEARCH")
	for _, i := range found {
		s.out.text(" ")
		s.out.number(s.number(i))
	}
	if modSeq > 0 {
		fmt.Fprintf(&s.out, " (MODSEQ %d)", modSeq)
	}
	s.out.text("\r\n")
}

func (c *search) tellExtended(s *session, found []int, modSeq uint64) {
	out, uid, some := &s.out, s.command.uid, len(found) > 0
	if out.text("* ESEARCH (TAG ", quoted(s.command.tag, false), ")"); uid {
		out.text(" UID")
	}
	if c.min && some {
		fmt.Fprint(out, " MIN ", s.number(found[0]))
	}
	if c.max && some {
		fmt.Fprint(out, " MAX ", s.number(found[len(found)-1]))
	}
	if c.all && some {
		fmt.Fprint(out, " ALL ", s.box.numbers(found, uid))
	}
	if c.page.first > 0 {
		numbers := cmp.Or(s.box.numbers(c.page.of(found), uid).String(), "NIL")
		fmt.Fprintf(out, " PARTIAL (%s %s)", c.page.text, numbers)
	}
	if c.count {
		fmt.Fprint(out, " COUNT ", len(found))
	}
	if modSeq > 0 {
		fmt.Fprint(out, " MODSEQ ", modSeq)
	}
	out.text("\r\n")
}
