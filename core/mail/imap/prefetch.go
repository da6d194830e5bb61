package imap

import (
	"bytes"
	"context"
	"errors"

	"granary/core/mail"
	"granary/core/rt"
)

const (
	// summaryBatchSize is the number of summaries requested at a time. A hostile sender can make each summary
	// as large as half a MiB.
	summaryBatchSize = 100
	// A FETCH prefetches up to prefetchMessages messages concurrently, and stops adding messages once they
	// total prefetchBytes.
	prefetchMessages = 32
	prefetchBytes    = 2 << 20
	// prefetchMessageMax is the most bytes prefetched from one message. Larger ranges are streamed.
	prefetchMessageMax = 1 << 20
)

// messageContent holds a message's summary and any of its bytes that have been prefetched.
type messageContent struct {
	index      int // index in the selected mailbox
	blob       mail.BlobID
	summary    *mail.Summary
	prefetched byteRange
	bytes      []byte // content of the prefetched range; nil if not read
	err        error  // non-nil if the message cannot be read
}

// loadSummaries returns a messageContent with the summary of each message in indexes. Cost: at most one round
// trip.
func (s *session) loadSummaries(indexes []int) ([]messageContent, error) {
	blobs := make([]mail.BlobID, len(indexes))
	for k, i := range indexes {
		blobs[k] = s.box.messages.At(i).Blob
	}
	summaries, err := s.account.Summaries(s.ctx, blobs)
	if err != nil {
		return nil, err
	}
	list := make([]messageContent, len(indexes))
	for k, i := range indexes {
		list[k] = (messageContent{index: i, blob: blobs[k], summary: summaries[k]})
		if summaries[k] == nil {
			list[k].err = errExpunged
		}
	}
	return list, nil
}

// bufferedBytes returns a byte range of the message if the summary's header or the prefetched bytes contain
// it.
func (c *messageContent) bufferedBytes(e byteRange) ([]byte, bool) {
	switch {
	case e.n == 0:
		return nil, true
	case e.end() <= int64(len(c.summary.Header)):
		return c.summary.Header[e.offset:e.end()], true
	case e.offset >= c.prefetched.offset && e.end() <= c.prefetched.offset+int64(len(c.bytes)):
		return c.bytes[e.offset-c.prefetched.offset:][:e.n], true
	}
	return nil, false
}

// readMessageRange reads a byte range of a message into memory.
func (s *session) readMessageRange(ctx context.Context, summary *mail.Summary, e byteRange) ([]byte, error) {
	b := bytes.NewBuffer(make([]byte, 0, e.n))
	err := s.account.ReadListedMessage(ctx, summary, e.offset, e.n, b)
	return b.Bytes(), err
}

// prefetchContent concurrently reads the bytes that the FETCH items need from the first n messages of list,
// and returns n.
func (f *fetchCommand) prefetchContent(s *session, list []messageContent) (n int) {
	var reads []*messageContent
	for bytes := int64(0); n < len(list) && len(reads) < prefetchMessages && bytes < prefetchBytes; n++ {
		c := &list[n]
		if c.err != nil || c.bytes != nil {
			continue
		}
		c.prefetched = f.coveringRange(c.summary)
		if 0 < c.prefetched.n && c.prefetched.n <= prefetchMessageMax {
			reads, bytes = append(reads, c), bytes+c.prefetched.n
		}
	}

	if len(reads) == 0 {
		return n
	}
	read := func(ctx context.Context, i int) error {
		c := reads[i]
		c.bytes, c.err = s.readMessageRange(ctx, c.summary, c.prefetched)
		return nil
	}

	// only a panic causes an error here
	if err := rt.Each(s.ctx, s.env, "imap fetch", len(reads), len(reads), read); err != nil {
		list[0].err = errors.Join(errUnavailable, err)
	}
	return n
}

// coveringRange returns the smallest byte range of a message that covers every requested section not
// available from the summary.
func (f *fetchCommand) coveringRange(summary *mail.Summary) byteRange {
	from, to := summary.Size, int64(0)
	for _, it := range f.items {
		if it.section == nil {
			continue
		}
		if e := it.section.sourceRange(summary.Root); e.n > 0 && e.end() > int64(len(summary.Header)) {
			from, to = min(from, e.offset), max(to, e.end())
		}
	}
	return byteRange{from, max(0, to-from)}
}

// loadWithReadAhead loads the summary and content of a single message. Some clients pipeline one FETCH per
// message, so it also prefetches the messages of the FETCH commands that are already buffered, and keeps them
// in the session.
func (f *fetchCommand) loadWithReadAhead(s *session, index int) ([]messageContent, error) {
	s.readSummariesAhead(index)
	if len(s.prefetched) == 0 || s.prefetched[0].blob != s.box.messages.At(index).Blob {
		list, err := s.loadSummaries(append([]int{index}, s.peekPipelinedFetches()...))
		if err != nil {
			return nil, err
		}
		s.prefetched = list[:f.prefetchContent(s, list)]
	}
	c := s.prefetched[0]
	c.index = index
	s.prefetched[0] = messageContent{}
	s.prefetched = s.prefetched[1:]
	return []messageContent{c}, nil
}

// sequentialFetches tracks a run of FETCH commands for one message after the other.
type sequentialFetches struct {
	first, next int // indexes of the run's first message, and of the one that would continue it
	readUpTo    int // the summaries below this index have been read ahead
}

// readSummariesAhead must be called for each FETCH of a single message. If the client is going through the mailbox, it
// loads the next summaries into the cache, in batches that grow with the run. Such a client may send each command only
// after a response, so that none is ever buffered.
func (s *session) readSummariesAhead(index int) {
	run := &s.box.fetches
	if index != run.next && index != run.next-1 { // a client may fetch the header and the body separately
		*run = sequentialFetches{first: index}
	}
	run.next = index + 1
	if index < run.readUpTo || index-run.first < 2 {
		return
	}
	run.readUpTo = min(index+min(2*(index-run.first), summaryBatchSize), s.box.messages.Len())
	var indexes []int
	for i := index; i < run.readUpTo; i++ {
		indexes = append(indexes, i)
	}
	_, _ = s.loadSummaries(indexes) // the command that needs a summary reports its error
}

// peekPipelinedFetches returns the message indexes of the consecutive single-message FETCH commands at the
// start of the input buffer. The result is only a hint, because an expunge may renumber the messages first.
func (s *session) peekPipelinedFetches() (indexes []int) {
	buffered, _ := s.in.Peek(s.in.Buffered()) // cannot block or fail
	for line := range bytes.Lines(buffered) {
		p := &parser{rest: line, enabled: s.enabled}
		p.readTag()
		uid := p.accept(" UID")
		p.expect(" FETCH ")
		set := p.readSequenceSet(uid)
		p.expectSpace()
		if p.err != nil || !set.isSingle() || len(indexes) == summaryBatchSize-1 {
			break
		}
		resolved, _ := s.box.resolveSet(set) // the error is reported when the command runs
		indexes = append(indexes, resolved...)
	}
	return indexes
}
