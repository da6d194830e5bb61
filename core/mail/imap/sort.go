package imap

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// sortMessagesMax is the maximum number of messages that SORT and THREAD order by their headers, because
// their sort keys are held in memory.
const sortMessagesMax = 250_000

// sortItem holds the sort keys of a message (RFC 5256 §3).
type sortItem struct {
	index         int // in the selected mailbox
	arrival, date int64
	size          uint32
	mime.SortKeys
}

// sortOrders maps the sort keys of RFC 5256 and RFC 5957 to their comparisons.
var sortOrders = map[string]func(a, b *sortItem) int{
	"ARRIVAL":     func(a, b *sortItem) int { return cmp.Compare(a.arrival, b.arrival) },
	"CC":          func(a, b *sortItem) int { return cmp.Compare(a.Cc, b.Cc) },
	"DATE":        func(a, b *sortItem) int { return cmp.Compare(a.date, b.date) },
	"DISPLAYFROM": func(a, b *sortItem) int { return cmp.Compare(a.DisplayFrom, b.DisplayFrom) },
	"DISPLAYTO":   func(a, b *sortItem) int { return cmp.Compare(a.DisplayTo, b.DisplayTo) },
	"FROM":        func(a, b *sortItem) int { return cmp.Compare(a.From, b.From) },
	"SIZE":        func(a, b *sortItem) int { return cmp.Compare(a.size, b.size) },
	"SUBJECT":     func(a, b *sortItem) int { return cmp.Compare(a.Subject, b.Subject) },
	"TO":          func(a, b *sortItem) int { return cmp.Compare(a.To, b.To) },
}

// parseSort parses the SORT command (RFC 5256).
func parseSort(p *parser) commandFunc {
	var names []string
	var signs []int
	var orders []func(a, b *sortItem) int
	p.expectSpace().readList(func() {
		sign := 1
		if p.accept("REVERSE ") {
			sign = -1
		}
		if name := p.readWord(); sortOrders[name] == nil {
			p.failUnknown("sort key", name)
		} else if !slices.Contains(names, name) { // a repeated key cannot break a tie
			names, signs = append(names, name), append(signs, sign)
			orders = append(orders, sortOrders[name])
		}
	})
	if len(names) == 0 {
		p.fail(statusBad("SORT requires at least one sort key."))
	}

	c := &searchCommand{}
	c.respond = func(s *session, found []int) error {
		items, err := s.loadSortItems(found, names, nil)
		if err != nil {
			return err
		}

		slices.SortFunc(items, func(a, b *sortItem) int {
			for i, compare := range orders {
				if order := compare(a, b); order != 0 {
					return signs[i] * order
				}
			}
			return cmp.Compare(a.index, b.index)
		})

		for i, item := range items {
			found[i] = item.index
		}
		sendMessageNumbers(s, "SORT", found, c.highestModSeq(s, found))
		return nil
	}
	return c.parseKeys(p, p.expectSpace().readAstring())
}

// keepKeys copies the named sort keys. The originals would keep all of the message's header keys in memory.
func (item *sortItem) keepKeys(all mime.SortKeys, names []string) {
	for _, name := range names {
		switch name {
		case "CC":
			item.Cc = strings.Clone(all.Cc)
		case "DISPLAYFROM":
			item.DisplayFrom = strings.Clone(all.DisplayFrom)
		case "DISPLAYTO":
			item.DisplayTo = strings.Clone(all.DisplayTo)
		case "FROM":
			item.From = strings.Clone(all.From)
		case "SUBJECT":
			item.Subject, item.IsReply = strings.Clone(all.Subject), all.IsReply
		case "TO":
			item.To = strings.Clone(all.To)
		}
	}
}

// loadSortItems returns the named sort keys of the messages at the given indexes. It loads their header keys only if a
// name needs them, and then also passes each to visit, if that is not nil. A message whose content no longer exists
// has an empty header.
func (s *session) loadSortItems(indexes []int, names []string, visit func(*sortItem, mime.HeaderKeys) error) (
	[]*sortItem, error) {
	needsHeader := slices.ContainsFunc(names, func(name string) bool { return name != "ARRIVAL" && name != "SIZE" })
	if needsHeader && len(indexes) > sortMessagesMax {
		return nil, statusNo("LIMIT", fmt.Sprintf("At most %d messages can be ordered by their headers.",
			sortMessagesMax))
	}

	messages := s.box.messagesAt(indexes)
	items, storage := make([]*sortItem, len(indexes)), make([]sortItem, len(indexes))
	for k, m := range messages {
		arrival := m.Date().Unix()
		storage[k] = sortItem{index: indexes[k], arrival: arrival, date: arrival, size: m.Size}
		items[k] = &storage[k]
	}

	for first, end := 0, 0; needsHeader && first < len(items); first = end {
		for end < len(items) && messages[end].UID/mail.IndexSpan == messages[first].UID/mail.IndexSpan {
			end++
		}
		list, err := s.box.HeaderKeys(s.ctx, messages[first:end])
		if err != nil {
			return nil, err
		}

		for k, keys := range list {
			item := items[first+k]
			item.keepKeys(keys.SortKeys(), names)
			if date, ok := keys.SentDate(); ok {
				item.date = date.Unix()
			}
			if visit == nil {
				continue
			}
			if err := visit(item, keys); err != nil {
				return nil, err
			}
		}
	}
	return items, nil
}
