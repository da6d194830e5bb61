package imap

import (
	"encoding/binary"
	"fmt"
	"slices"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// sortMessagesMax is the maximum number of messages that SORT and THREAD order by their headers, because
// their sort keys are held in memory.
const sortMessagesMax = 250_000

// sortKeyFunc appends a sort key of a message, in an encoding whose bytes have the key's order. No encoded key is a
// prefix of another, so the keys of a message can be concatenated.
type sortKeyFunc func(dst []byte, m *mail.Message, header mime.HeaderKeys) []byte

// sortKeyFuncs has the sort keys of RFC 5256 §3 and RFC 5957.
var sortKeyFuncs = map[string]sortKeyFunc{
	"ARRIVAL":     numberSortKey(func(m *mail.Message, _ mime.HeaderKeys) int64 { return m.Date().Unix() }),
	"CC":          textSortKey(mime.CcKey),
	"DATE":        numberSortKey(sortDate),
	"DISPLAYFROM": textSortKey(mime.DisplayFromKey),
	"DISPLAYTO":   textSortKey(mime.DisplayToKey),
	"FROM":        textSortKey(mime.FromKey),
	"SIZE":        numberSortKey(func(m *mail.Message, _ mime.HeaderKeys) int64 { return int64(m.Size) }),
	"SUBJECT":     textSortKey(mime.SubjectKey),
	"TO":          textSortKey(mime.ToKey),
}

// sortDate returns the sent date of a message in Unix seconds, or its internal date if it has none (RFC 5256 §2.2).
func sortDate(m *mail.Message, header mime.HeaderKeys) int64 {
	if date, ok := header.SentDate(); ok {
		return date.Unix()
	}
	return m.Date().Unix()
}

func numberSortKey(number func(*mail.Message, mime.HeaderKeys) int64) sortKeyFunc {
	return func(dst []byte, m *mail.Message, header mime.HeaderKeys) []byte {
		return binary.BigEndian.AppendUint64(dst, uint64(number(m, header))^1<<63) // negative numbers come first
	}
}

func textSortKey(position mime.KeyPosition) sortKeyFunc {
	return func(dst []byte, _ *mail.Message, header mime.HeaderKeys) []byte {
		for _, c := range []byte(header.SortKey(position)) {
			dst = append(dst, c+1) // frees 0 for the end; UTF-8 has no byte 0xff
		}
		return append(dst, 0)
	}
}

func reverseSortKey(appendKey sortKeyFunc) sortKeyFunc {
	return func(dst []byte, m *mail.Message, header mime.HeaderKeys) []byte {
		start := len(dst)
		dst = appendKey(dst, m, header)
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
		return dst
	}
}

// parseSort parses the SORT command (RFC 5256).
func parseSort(p *parser) commandFunc {
	var names []string
	var keys []sortKeyFunc
	p.expectSpace().readList(func() {
		isReversed, name := p.accept("REVERSE "), p.readWord()
		key := sortKeyFuncs[name]
		if key == nil {
			p.failUnknown("sort key", name)
		} else if !slices.Contains(names, name) { // a repeated key cannot break a tie
			if isReversed {
				key = reverseSortKey(key)
			}
			names, keys = append(names, name), append(keys, key)
		}
	})
	if len(names) == 0 {
		p.fail(statusBad("SORT requires at least one sort key."))
	}
	needsHeader := slices.ContainsFunc(names, func(name string) bool { return name != "ARRIVAL" && name != "SIZE" })

	c := &searchCommand{}
	c.respond = func(s *session, found []int) error {
		// A record consists of a message's keys and its index, which breaks ties.
		records := make([]string, 0, len(found))
		var record []byte
		err := s.visitMessages(found, needsHeader, func(index int, m *mail.Message, header mime.HeaderKeys) error {
			record = record[:0]
			for _, appendKey := range keys {
				record = appendKey(record, m, header)
			}
			record = binary.BigEndian.AppendUint32(record, uint32(index))
			records = append(records, string(record))
			return nil
		})
		if err != nil {
			return err
		}

		slices.Sort(records)
		for i, r := range records {
			found[i] = int(binary.BigEndian.Uint32([]byte(r[len(r)-4:])))
		}
		sendMessageNumbers(s, "SORT", found, c.highestModSeq(s, found))
		return nil
	}
	return c.parseKeys(p, p.expectSpace().readAstring())
}

// visitMessages calls visit for the messages at the given indexes, which must ascend. A message's header keys are empty
// if needsHeader is false, or if its content no longer exists. visit must copy any key that it retains, because the
// original would keep all of them in memory.
func (s *session) visitMessages(indexes []int, needsHeader bool,
	visit func(index int, m *mail.Message, header mime.HeaderKeys) error) (err error) {
	if needsHeader && len(indexes) > sortMessagesMax {
		return statusNo("LIMIT", fmt.Sprintf("At most %d messages can be ordered by their headers.", sortMessagesMax))
	}

	messages, headers := s.box.messagesAt(indexes), make([]mime.HeaderKeys, mail.IndexSpan)
	for first, end := 0, 0; first < len(messages); first = end {
		for end < len(messages) && messages[end].UID/mail.IndexSpan == messages[first].UID/mail.IndexSpan {
			end++
		}
		if needsHeader {
			if headers, err = s.box.HeaderKeys(s.ctx, messages[first:end]); err != nil {
				return err
			}
		}
		for k, m := range messages[first:end] {
			if err := visit(indexes[first+k], m, headers[k]); err != nil {
				return err
			}
		}
	}
	return nil
}
