package imap

import (
	"cmp"
	"slices"
	"strings"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// Limits of THREAD REFERENCES, whose input is chosen by senders: the number of distinct message IDs, and the
// number of steps spent on detecting loops.
const (
	threadNodesMax = 2 * sortMessagesMax
	threadStepsMax = 100_000_000
)

// threadItem holds the keys by which a message is placed among its siblings, and by which threads are merged.
type threadItem struct {
	index   int // in the selected mailbox
	date    int64
	subject string
	isReply bool
}

// threadNode is a message in a thread. Its item is nil if the message is only known from references to it.
type threadNode struct {
	item       *threadItem
	parent     *threadNode
	childCount int           // number of nodes with this parent, while references are linked
	children   []*threadNode // set once all references are linked
}

// parseThread parses the THREAD command (RFC 5256).
func parseThread(p *parser) commandFunc {
	algorithm := p.expectSpace().readWord()
	if algorithm != "REFERENCES" && algorithm != "ORDEREDSUBJECT" {
		p.failUnknown("threading algorithm", algorithm)
	}

	c := &searchCommand{respond: func(s *session, found []int) error {
		linker := threadLinker{byID: make(map[mime.MessageID]*threadNode, len(found))}
		var items []*threadItem
		err := s.visitMessages(found, true, func(index int, m *mail.Message, header mime.HeaderKeys) error {
			subject, isReply := header.SortKey(mime.SubjectKey), header.SortKey(mime.IsReplyKey) != ""
			item := &threadItem{index, sortDate(m, header), strings.Clone(subject), isReply}
			if algorithm == "REFERENCES" {
				return linker.linkMessage(item, header)
			}
			items = append(items, item)
			return nil
		})
		if err != nil {
			return err
		}

		threads := linker.buildThreads()
		if algorithm == "ORDEREDSUBJECT" {
			threads = threadBySubject(items)
		}
		s.out.writeText("* THREAD")
		if len(threads) > 0 {
			s.out.writeText(" ")
		}

		s.writeThreads(threads)
		s.out.writeText("\r\n")
		return nil
	}}
	return c.parseKeys(p, p.expectSpace().readAstring())
}

// writeThreads writes each thread as a parenthesized list.
func (s *session) writeThreads(threads []*threadNode) {
	for _, n := range threads {
		s.out.writeText("(")
		for ; n.item != nil; n = n.children[0] {
			s.out.writeNumber(s.messageNumber(n.item.index))
			if len(n.children) > 0 {
				s.out.writeText(" ")
			}
			if len(n.children) != 1 {
				break
			}
		}
		s.writeThreads(n.children)
		s.out.writeText(")")
	}
}

// firstItem returns the message that represents a node: its own, or that of its first child.
func (n *threadNode) firstItem() *threadItem {
	if n.item == nil {
		return n.children[0].item
	}
	return n.item
}

// sortThreads sorts all siblings by their sent date, starting at the leaves.
func sortThreads(nodes []*threadNode) {
	for _, n := range nodes {
		sortThreads(n.children)
	}
	slices.SortFunc(nodes, func(m, n *threadNode) int {
		a, b := m.firstItem(), n.firstItem()
		return cmp.Or(cmp.Compare(a.date, b.date), cmp.Compare(a.index, b.index))
	})
}

// threadBySubject implements ORDEREDSUBJECT: the oldest message with a subject is the parent of all others.
func threadBySubject(items []*threadItem) (threads []*threadNode) {
	nodes, roots := make([]*threadNode, len(items)), map[string]*threadNode{}
	for i, item := range items {
		nodes[i] = &threadNode{item: item}
	}
	sortThreads(nodes)
	for _, n := range nodes {
		if root := roots[n.item.subject]; root != nil {
			root.children = append(root.children, n)
		} else {
			roots[n.item.subject], threads = n, append(threads, n)
		}
	}
	return threads
}

// threadLinker implements the REFERENCES algorithm. The step numbers are those of RFC 5256 §3.
type threadLinker struct {
	byID  map[mime.MessageID]*threadNode
	nodes []*threadNode
	steps int
}

// nodeFor returns the node of a message ID. Each zero ID gets a new node.
func (l *threadLinker) nodeFor(id mime.MessageID) *threadNode {
	n := l.byID[id]
	if n == nil || id == (mime.MessageID{}) {
		n = &threadNode{}
		l.byID[id], l.nodes = n, append(l.nodes, n)
	}
	return n
}

// linkMessage adds a message and links its references (step 1).
func (l *threadLinker) linkMessage(item *threadItem, keys mime.HeaderKeys) error {
	id, references := keys.References()
	n := l.nodeFor(id)
	if n.item != nil { // only the first message with an ID can be referenced
		n = l.nodeFor(mime.MessageID{})
	}

	n.item = item
	var parent *threadNode
	for _, reference := range references {
		next := l.nodeFor(reference)
		if next.parent == nil {
			l.setParent(next, parent)
		}
		parent = next
	}

	l.setParent(n, parent)
	if len(l.nodes) > threadNodesMax || l.steps > threadStepsMax {
		return statusNo("LIMIT", "The messages have too many references. Thread fewer messages.")
	}
	return nil
}

// setParent replaces a node's parent, which may be nil. It leaves the node without one to avoid a loop.
func (l *threadLinker) setParent(n, parent *threadNode) {
	if n.parent != nil {
		n.parent.childCount--
		n.parent = nil
	}
	for p := parent; p != nil; p = p.parent {
		l.steps++
		if p == n {
			return
		} else if n.childCount == 0 {
			break
		}
	}
	n.parent = parent
	if parent != nil {
		parent.childCount++
	}
}

// buildThreads returns the threads of all linked messages (steps 2 to 6).
func (l *threadLinker) buildThreads() (threads []*threadNode) {
	var roots []*threadNode
	for _, n := range l.nodes {
		if n.parent == nil {
			roots = append(roots, n)
		} else {
			n.parent.children = append(n.parent.children, n)
		}
	}

	for _, n := range roots {
		n.children = appendPruned(nil, n.children)
		if n.item != nil || len(n.children) > 1 {
			threads = append(threads, n)
		} else {
			threads = append(threads, n.children...)
		}
	}

	sortThreads(threads)
	threads = mergeBySubject(threads)
	sortThreads(threads)
	return threads
}

// appendPruned appends nodes to list, replacing each node without a message by its children (step 3).
func appendPruned(list, nodes []*threadNode) []*threadNode {
	for _, n := range nodes {
		if n.item == nil {
			list = appendPruned(list, n.children)
		} else {
			n.children, list = appendPruned(nil, n.children), append(list, n)
		}
	}
	return list
}

// mergeBySubject merges the threads that have the same base subject (step 5).
func mergeBySubject(threads []*threadNode) (merged []*threadNode) {
	bySubject := map[string]*threadNode{}
	for _, n := range threads {
		subject := n.firstItem().subject
		if old := bySubject[subject]; old == nil || (old.item != nil && (n.item == nil ||
			(old.item.isReply && !n.item.isReply))) {
			bySubject[subject] = n
		}
	}

	for _, n := range threads {
		subject := n.firstItem().subject
		switch into := bySubject[subject]; {
		case subject == "" || into == n:
			merged = append(merged, n)
		case n.item == nil:
			into.children = append(into.children, n.children...)
		case into.item == nil || (n.item.isReply && !into.item.isReply):
			into.children = append(into.children, n)
		default:
			moved := *into
			*into = threadNode{children: []*threadNode{&moved, n}}
		}
	}
	return merged
}
