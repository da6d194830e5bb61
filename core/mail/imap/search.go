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

// searchConcurrency is the number of messages that one SEARCH reads concurrently.
const searchConcurrency = 16

// searchCommand holds the arguments of a SEARCH command.
type searchCommand struct {
	key searchKey
	searchFeatures
	// respond sends the response, given the indexes of the matches. It is different for SORT and THREAD.
	respond func(s *session, found []int) error
	// extended is true if the response is ESEARCH (RFC 4731). The following fields are its return options.
	extended                   bool
	min, max, all, count, save bool
	partial                    partialRange
}

func parseSearch(p *parser) commandFunc {
	c := &searchCommand{extended: p.enabled.hasAny(rev2)}
	if p.accept(" RETURN ") {
		c.extended = true
		p.readOptions(func(name string) bool {
			if name == "PARTIAL" && c.partial.first == 0 {
				c.partial = p.expectSpace().readPartialRange()
				return true
			}
			return enableOption(map[string]*bool{
				"MIN":   &c.min,
				"MAX":   &c.max,
				"ALL":   &c.all,
				"COUNT": &c.count,
				"SAVE":  &c.save,
			}[name])
		})
	}

	if c.all && c.partial.first > 0 {
		p.fail(statusBad("ALL and PARTIAL are mutually exclusive."))
	}
	c.all = c.all || (!c.save && !c.wantsResponse())
	charset := "UTF-8"
	if p.accept(" CHARSET ") {
		charset = p.readAstring()
	}
	c.respond = c.sendSearchResult
	return c.parseKeys(p, charset)
}

// parseKeys parses the search keys that end a SEARCH, SORT or THREAD command.
func (c *searchCommand) parseKeys(p *parser, charset string) commandFunc {
	keys := searchKeyParser{parser: p.expectSpace(), charset: charset}
	c.key = keys.readSearchKeys()
	c.searchFeatures = keys.searchFeatures
	if _, known := mime.DecodeCharset("", charset); !known {
		return func(s *session) error {
			c.saveResult(s, nil)
			return statusNo("BADCHARSET (UTF-8 US-ASCII)", "Unsupported charset. Use UTF-8.")
		}
	}
	return c.run
}

// wantsResponse reports whether any return option other than SAVE is set.
func (c *searchCommand) wantsResponse() bool {
	return c.min || c.max || c.all || c.count || c.partial.first > 0
}

// saveResult stores the search result as $ if the SAVE option is set (RFC 5182).
func (c *searchCommand) saveResult(s *session, indexes []int) {
	if c.save {
		s.box.saved = s.box.uidsOf(indexes)
	}
}

func (c *searchCommand) run(s *session) error {
	s.command.freezeSeqNums = s.command.freezeSeqNums || c.usesSeqNums
	if c.usesModSeq {
		s.enableExtensions(condStore)
	}
	if err := s.sendMailboxUpdates(); err != nil {
		return err
	}
	found, err := c.findMatches(s)
	if err != nil {
		c.saveResult(s, nil)
		return err
	}
	return c.respond(s, found)
}

// highestModSeq returns the highest ModSeq of the given messages, or 0 if no key tests MODSEQ.
func (c *searchCommand) highestModSeq(s *session, indexes []int) (highest uint64) {
	for i := 0; c.usesModSeq && i < len(indexes); i++ {
		highest = max(highest, s.box.messages.At(indexes[i]).ModSeq)
	}
	return highest
}

func (c *searchCommand) sendSearchResult(s *session, found []int) error {
	returned := c.returnedIndexes(found)
	c.saveResult(s, returned)
	highest := c.highestModSeq(s, returned)
	if !c.extended {
		sendMessageNumbers(s, "SEARCH", found, highest)
	} else if c.wantsResponse() {
		c.sendESearch(s, found, highest)
	}
	return nil
}

// returnedIndexes returns the subset of the matches that the return options select.
func (c *searchCommand) returnedIndexes(found []int) (result []int) {
	if c.all || c.count || !c.wantsResponse() || len(found) == 0 {
		return found
	}
	if c.min {
		result = append(result, found[0])
	}
	if c.partial.first > 0 {
		result = append(result, c.partial.applyTo(found)...)
	}
	if c.max {
		result = append(result, found[len(found)-1])
	}
	return slices.Compact(result)
}

// findMatches returns the indexes of the matching messages in ascending order. If only a PARTIAL range is
// requested, it stops once that range is filled.
func (c *searchCommand) findMatches(s *session) (found []int, err error) {
	limit := int64(math.MaxInt64)
	needsAllMatches := c.min || c.max || c.count
	if c.partial.first > 0 && !needsAllMatches {
		limit = c.partial.last
	}
	isFilled := func() bool { return int64(len(found)) >= limit }

	// A range that counts from the end is filled from the end, so the steps of the search may run backwards.
	total := s.box.messages.Len()
	indexAt := func(step int) int {
		if c.partial.backwards {
			return total - 1 - step
		}
		return step
	}
	spanAt := func(step int) mail.UID { return s.box.messages.At(indexAt(step)).UID / mail.IndexSpan }

	// The messages that the view alone cannot decide are read in batches. With an index, a batch is one span of it.
	var pending []int
	endsBatch := func(step int) bool {
		switch {
		case step == total-1 || isFilled():
			return true
		case c.usesIndex || c.usesHeaderKeys:
			return spanAt(step) != spanAt(step+1)
		}
		return len(pending) == summaryBatchSize
	}

	candidate := &searchCandidate{box: s.box}
	for step := 0; step < total && !isFilled(); step++ {
		candidate.index = indexAt(step)
		switch c.key(candidate) {
		case definiteMatch:
			found = append(found, candidate.index)
		case undecided:
			pending = append(pending, candidate.index)
		}
		if len(pending) == 0 || !endsBatch(step) {
			continue
		}

		matches, err := c.matchPending(s, pending, limit)
		if err != nil {
			return nil, err
		}
		found = append(found, matches...)
		pending = pending[:0]
	}
	slices.Sort(found)
	return found, nil
}

// matchPending returns the indexes of the given messages that match. It reads only the messages that their header keys
// and the search index do not decide, and adds those to the search index. If it finds enough matches among them, it may
// stop early, since later messages cannot be among the first matches.
func (c *searchCommand) matchPending(s *session, indexes []int, enough int64) (found []int, err error) {
	keys := make([]mime.HeaderKeys, len(indexes))
	if c.usesHeaderKeys {
		if keys, err = s.box.HeaderKeys(s.ctx, s.box.messagesAt(indexes)); err != nil {
			return nil, err
		}
	}
	matches, pending := c.matchByIndexes(s, indexes, keys, nil)

	var index *mail.SearchIndex
	if c.usesIndex && len(pending) > 0 {
		index = s.box.LoadIndex(s.ctx, s.box.messagesAt(pending))
		matches, pending = c.matchByIndexes(s, indexes, keys, index)
	}

	for batch := range slices.Chunk(pending, summaryBatchSize) {
		more, err := c.matchByContent(s, batch, index)
		if err != nil {
			return nil, err
		}
		found = append(found, more...)
		if int64(len(found)) >= enough {
			break
		}
	}
	if index != nil {
		index.Save(s.ctx)
	}
	return append(found, matches...), nil
}

// matchByIndexes returns the given messages that match, and those that remain undecided, by their header keys and, if
// index is not nil, their filters.
func (c *searchCommand) matchByIndexes(s *session, indexes []int, keys []mime.HeaderKeys, index *mail.SearchIndex) (
	found, pending []int) {
	candidate := &searchCandidate{box: s.box}
	for k, i := range indexes {
		candidate.index, candidate.keys = i, keys[k]
		if index != nil {
			candidate.filter = index.Filter(candidate.message())
		}
		switch c.key(candidate) {
		case definiteMatch:
			found = append(found, i)
		case undecided:
			pending = append(pending, i)
		}
	}
	return found, pending
}

// messagesAt returns the messages at the given indexes.
func (m *selectedMailbox) messagesAt(indexes []int) []*mail.Message {
	list := make([]*mail.Message, len(indexes))
	for k, i := range indexes {
		list[k] = m.messages.At(i)
	}
	return list
}

// matchByContent returns the indexes of the given messages that match. It loads their summaries, and then the
// full text of any that are still undecided. A message whose content no longer exists does not match. index
// may be nil.
func (c *searchCommand) matchByContent(s *session, indexes []int, index *mail.SearchIndex) (found []int, err error) {
	list, err := s.loadSummaries(indexes)
	if err != nil {
		return nil, err
	}

	verdicts := make([]matchResult, len(list))
	var pending []int
	for k, m := range list {
		if m.err != nil {
			continue
		}
		header := m.summary.Header
		candidate := &searchCandidate{box: s.box, index: m.index, hasHeader: header != nil, header: header}
		if index != nil {
			candidate.filter = index.Filter(candidate.message())
		}
		verdicts[k] = c.key(candidate)
		if verdicts[k] == undecided {
			pending = append(pending, k)
		}
	}

	reading, stop := s.env.WithCancel(s.ctx) // cancel on the first failure; the other reads would be as slow
	defer stop()
	read := func(ctx context.Context, i int) (err error) {
		verdicts[pending[i]], err = c.matchFullText(ctx, s, &list[pending[i]], index)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		stop()
		return err
	}
	err = rt.Each(reading, s.env, "imap search", searchConcurrency, len(pending), read)

	for k, v := range verdicts {
		if v == definiteMatch {
			found = append(found, indexes[k])
		}
	}
	return found, errors.Join(err, s.ctx.Err())
}

// matchFullText loads a complete message and evaluates the search key against it. It adds the message to
// index, unless that is nil.
func (c *searchCommand) matchFullText(ctx context.Context, s *session, m *messageContent, index *mail.SearchIndex) (
	matchResult, error) {
	size := m.summary.Size
	if err := ctx.Err(); err != nil {
		return noMatch, err
	}

	memory := 8 * size // raw, decoded, and two UTF-8 copies of up to three times the size
	if err := s.userState.searchMutex.Lock(ctx); err != nil {
		return noMatch, err
	}

	err := s.searchMemory.Acquire(ctx, memory)
	s.userState.searchMutex.Unlock()
	if err != nil {
		return noMatch, err
	}
	defer s.searchMemory.Release(memory)

	var filter mime.TextFilter
	text, err := s.readMessageRange(ctx, m.summary, byteRange{0, size})
	switch {
	case errors.Is(err, mail.ErrNoMessage):
		return noMatch, nil
	case err != nil:
		return noMatch, err
	case index != nil:
		index.Add(s.box.messages.At(m.index), m.summary, text)
		filter = index.Filter(s.box.messages.At(m.index)) // usually spares a second pass over the text
	}
	return c.key(&searchCandidate{
		box:       s.box,
		index:     m.index,
		hasHeader: true,
		header:    text,
		text:      text,
		root:      m.summary.Root,
		filter:    filter,
	}), nil
}

// messageNumber returns the UID of message i for a UID command, and its sequence number otherwise.
func (s *session) messageNumber(i int) uint64 {
	if s.command.uid {
		return uint64(s.box.messages.At(i).UID)
	}
	return uint64(i + 1)
}

// sendMessageNumbers sends a SEARCH or SORT response.
func sendMessageNumbers(s *session, name string, found []int, modSeq uint64) {
	s.out.writeText("* ", name)
	for _, i := range found {
		s.out.writeText(" ")
		s.out.writeNumber(s.messageNumber(i))
	}
	if modSeq > 0 {
		fmt.Fprintf(&s.out, " (MODSEQ %d)", modSeq)
	}
	s.out.writeText("\r\n")
}

func (c *searchCommand) sendESearch(s *session, found []int, modSeq uint64) {
	out := &s.out
	nonEmpty := len(found) > 0
	out.writeText("* ESEARCH (TAG ", formatString(s.command.tag, false), ")")
	if s.command.uid {
		out.writeText(" UID")
	}
	if c.min && nonEmpty {
		fmt.Fprint(out, " MIN ", s.messageNumber(found[0]))
	}
	if c.max && nonEmpty {
		fmt.Fprint(out, " MAX ", s.messageNumber(found[len(found)-1]))
	}
	if c.all && nonEmpty {
		fmt.Fprint(out, " ALL ", s.numbersOf(found))
	}

	if c.partial.first > 0 {
		numbers := cmp.Or(s.numbersOf(c.partial.applyTo(found)).String(), "NIL")
		fmt.Fprintf(out, " PARTIAL (%s %s)", c.partial.text, numbers)
	}
	if c.count {
		fmt.Fprint(out, " COUNT ", len(found))
	}
	if modSeq > 0 {
		fmt.Fprint(out, " MODSEQ ", modSeq)
	}
	out.writeText("\r\n")
}
