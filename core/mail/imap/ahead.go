package imap

import (
	"bytes"
	"context"
	"errors"

	"granary/core/mail"
	"granary/core/rt"
)

const (
	// summaryBatch is how many summaries are asked for at a time. A sender can make each take half a MiB.
	summaryBatch = 100
	// A FETCH reads up to aheadMessages at the same time, and stops when they have aheadBytes together.
	aheadMessages = 32
	aheadBytes    = 2 << 20
	// aheadMax is the most that is read ahead of one message, in bytes. More is streamed.
	aheadMax = 1 << 20
)

// content is what is in memory of a message.
type content struct {
	index   int // in the selection
	blob    mail.BlobID
	summary *mail.Summary
	ahead   extent
	bytes   []byte // those of ahead; nil if they were not read
	err     error  // why the message cannot be read
}

// contents returns the messages with some indexes, with their summaries. Cost: one round trip at most.
func (s *session) contents(indexes []int) ([]content, error) {
	blobs := make([]mail.BlobID, len(indexes))
	for k, i := range indexes {
		blobs[k] = s.box.messages.At(i).Blob
	}
	summaries, err := s.account.Summaries(s.ctx, blobs)
	if err != nil {
		return nil, err
	}
	list := make([]content, len(indexes))
	for k, i := range indexes {
		if list[k] = (content{index: i, blob: blobs[k], summary: summaries[k]}); summaries[k] == nil {
			list[k].err = errExpunged
		}
	}
	return list, nil
}

// held returns a range of the message if it is in memory.
func (c *content) held(e extent) ([]byte, bool) {
	switch {
	case e.n == 0:
		return nil, true
	case e.end() <= int64(len(c.summary.Header)):
		return c.summary.Header[e.offset:e.end()], true
	case e.offset >= c.ahead.offset && e.end() <= c.ahead.offset+int64(len(c.bytes)):
		return c.bytes[e.offset-c.ahead.offset:][:e.n], true
	}
	return nil, false
}

// load reads a range of a message into memory.
func (s *session) load(ctx context.Context, summary *mail.Summary, e extent) ([]byte, error) {
	b := bytes.NewBuffer(make([]byte, 0, e.n))
	err := s.account.Read(ctx, summary, e.offset, e.n, b)
	return b.Bytes(), err
}

// readAhead reads what the items need of the first few messages, at the same time. It returns their number.
func (f *fetch) readAhead(s *session, list []content) (n int) {
	var reads []*content
	for bytes := int64(0); n < len(list) && len(reads) < aheadMessages && bytes < aheadBytes; n++ {
		c := &list[n]
		if c.err != nil || c.bytes != nil {
			continue
		}
		if c.ahead = f.hull(c.summary); 0 < c.ahead.n && c.ahead.n <= aheadMax {
			reads, bytes = append(reads, c), bytes+c.ahead.n
		}
	}
	if len(reads) == 0 {
		return n
	}
	read := func(ctx context.Context, i int) error {
		c := reads[i]
		c.bytes, c.err = s.load(ctx, c.summary, c.ahead)
		return nil
	}
	if err := rt.Each(s.ctx, s.env, "imap fetch", len(reads), len(reads), read); err != nil { // a panic
		list[0].err = errors.Join(errUnavailable, err)
	}
	return n
}

// hull returns the least range of a message that has all that the items need beyond its summary.
func (f *fetch) hull(summary *mail.Summary) extent {
	from, to := summary.Size, int64(0)
	for _, it := range f.items {
		if it.section == nil {
			continue
		}
		if e := it.section.source(summary.Root); e.n > 0 && e.end() > int64(len(summary.Header)) {
			from, to = min(from, e.offset), max(to, e.end())
		}
	}
	return extent{from, max(0, to-from)}
}

// pipelined is contents for one message. Some clients send a FETCH for each message, and do not wait for the
// answers. So it also reads ahead for the commands that have arrived, and keeps that for them.
func (f *fetch) pipelined(s *session, index int) ([]content, error) {
	if len(s.ahead) == 0 || s.ahead[0].blob != s.box.messages.At(index).Blob {
		list, err := s.contents(append([]int{index}, s.upcoming()...))
		if err != nil {
			return nil, err
		}
		s.ahead = list[:f.readAhead(s, list)]
	}
	c := s.ahead[0]
	c.index, s.ahead[0], s.ahead = index, content{}, s.ahead[1:]
	return []content{c}, nil
}

// upcoming returns the messages of the next commands in the buffer, as long as each is a FETCH of one.
// It is a guess: an expunge may come between.
func (s *session) upcoming() (indexes []int) {
	buffered, _ := s.in.Peek(s.in.Buffered()) // It neither waits nor fails.
	for line := range bytes.Lines(buffered) {
		p := &parser{rest: line, enabled: s.enabled}
		p.tag()
		uid := p.accept(" UID")
		p.expect(" FETCH ")
		set := p.set(uid)
		if p.space(); p.err != nil || !set.single() || len(indexes) == summaryBatch-1 {
			break
		}
		some, _ := s.box.resolve(set) // The command itself will tell the error.
		indexes = append(indexes, some...)
	}
	return indexes
}
