package mime

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

const (
	// sortKeyMax is the maximum length of a sort key, and sortFieldMax the number of bytes of a field from
	// which it is computed.
	sortKeyMax   = 256
	sortFieldMax = 2 << 10
	// referencesMax is the maximum number of references used for threading.
	referencesMax = 100
)

// parseSortKeys returns the sort keys of a message header, indexed by KeyPosition.
func parseSortKeys(header []byte) []string {
	value := func(name string) []byte {
		v := lookupField(header, name)
		return v[:min(len(v), sortFieldMax)]
	}
	subject, isReply := baseSubject(Field{Value: value("Subject")}.DecodedValue())
	keys := make([]string, firstTextKey)
	keys[SubjectKey] = subject
	if isReply {
		keys[IsReplyKey] = "1"
	}
	keys[FromKey], keys[DisplayFromKey] = addressSortKeys(value("From"))
	keys[ToKey], keys[DisplayToKey] = addressSortKeys(value("To"))
	keys[CcKey], _ = addressSortKeys(value("Cc"))
	return keys
}

func truncateSortKey(key string) string { return key[:min(len(key), sortKeyMax)] }

func addressSortKeys(value []byte) (mailbox, display string) {
	list := appendAddresses(nil, value)
	if len(list) == 0 {
		return "", ""
	}
	a := list[0]
	mailbox, display = toUTF8([]byte(a.mailbox), ""), decodeEncodedWords([]byte(a.name))
	if display == "" {
		display = mailbox
		if a.domain != "" && a.domain != missingDomain {
			display += "@" + toUTF8([]byte(a.domain), "")
		}
	}
	return truncateSortKey(FoldForSearch(mailbox)), truncateSortKey(FoldForSearch(display))
}

// The subj-refwd and subj-blob of RFC 5256 §5, in folded form.
var (
	replyPrefix = regexp.MustCompile(`^(RE|FWD?) ?(\[[^\[\]]*\] ?)?:`)
	blobPrefix  = regexp.MustCompile(`^\[[^\[\]]*\] ?`)
)

// baseSubject returns a folded subject without the artifacts of replies, forwarding and mailing lists, and
// reports whether it marked a reply or a forwarded message.
func baseSubject(subject string) (base string, isReply bool) {
	base = collapseSpaces(FoldForSearch(subject))
	for {
		base = strings.Trim(base, " ")
		if rest, ok := strings.CutSuffix(base, "(FWD)"); ok {
			base, isReply = rest, true
		} else if n := len(replyPrefix.FindString(base)); n > 0 {
			base, isReply = base[n:], true
		} else if n := len(blobPrefix.FindString(base)); n > 0 && n < len(base) {
			base = base[n:]
		} else if strings.HasPrefix(base, "[FWD:") && strings.HasSuffix(base, "]") {
			base, isReply = base[len("[FWD:"):len(base)-1], true
		} else {
			return truncateSortKey(base), isReply
		}
	}
}

// parseReferences returns a message's ID, which is empty if it is missing or invalid, and the IDs of its
// ancestors, oldest first. Of a long list it returns the first and the most recent.
func parseReferences(header []byte) (id string, references []string) {
	if ids := parseMessageIDs(lookupField(header, "Message-ID")); len(ids) > 0 {
		id = ids[0]
	}
	references = parseMessageIDs(lookupField(header, "References"))
	if len(references) == 0 {
		references = parseMessageIDs(lookupField(header, "In-Reply-To"))
		return id, references[:min(len(references), 1)]
	}
	return id, slices.Delete(references, 1, max(1, len(references)-referencesMax+1))
}

// parseMessageIDs returns the valid message IDs in a field, without quotes, comments and white space.
func parseMessageIDs(value []byte) (ids []string) {
	for candidate := range bytes.SplitSeq(value[max(0, bytes.IndexByte(value, '<')):], []byte("<")) {
		inner, _, closed := bytes.Cut(candidate, []byte(">"))
		if !closed || bytes.IndexByte(inner, '@') < 0 {
			continue
		}
		id := string(inner)
		if strings.ContainsAny(id, "\"( \t\r\n") {
			s := newScanner(inner)
			if local, domain := s.readAddrSpec(); domain != "" && s.rest == "" {
				id = local + "@" + domain
			}
		}
		ids = append(ids, id)
	}
	return ids
}
