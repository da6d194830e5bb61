//go:build linux

package compare

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"granary/bench/internal/mail/client"
	"granary/core/mail/mime"
)

// query is a FETCH item or SEARCH key, together with granary's result for it.
type query struct{ item, granaryResult string }

// searchHit stands for the result of a SEARCH that matches the message.
const searchHit = "found"

// queriesFor returns all queries that are compared for a message.
func queriesFor(message []byte) []query {
	root := mime.Parse(message)
	header, names := message[:root.Body], []string{"subject", "TO", "Content-Type"}
	list := []query{
		{"ENVELOPE", quoteLiterals(string(mime.AppendEnvelope(nil, header)))},
		{"BODY", quoteLiterals(string(root.AppendStructure(nil, mime.StructureOptions{})))},
		{"BODYSTRUCTURE", quoteLiterals(string(root.AppendStructure(nil, mime.StructureOptions{Extended: true})))},
		{"BODY.PEEK[HEADER.FIELDS (subject TO Content-Type)]",
			string(mime.AppendMatchingFields(nil, header, names, false))},
		{"BODY.PEEK[HEADER.FIELDS.NOT (subject TO Content-Type)]",
			string(mime.AppendMatchingFields(nil, header, names, true))},
		{"PREVIEW", mime.Preview(message, root)},
	}
	if date, ok := mime.SentDate(header); ok {
		list = append(list, query{"SENTON " + date.Format("2-Jan-2006"), searchHit})
	}
	return append(list, sectionQueries(message, root, nil)...)
}

var specifiers = []string{
	mime.SectionWhole:  "",
	mime.SectionHeader: "HEADER",
	mime.SectionText:   "TEXT",
	mime.SectionMIME:   "MIME",
}

// sectionQueries returns queries for the sections of a MIME part and its descendants, and for the first
// nonexistent child at each level.
func sectionQueries(message []byte, root *mime.Part, path []int) []query {
	var list []query
	numbers := strings.ReplaceAll(strings.Trim(fmt.Sprint(path), "[]"), " ", ".")
	for s, name := range specifiers {
		offset, n, _ := root.SectionRange(path, mime.Specifier(s))
		section := message[offset : offset+n]
		if name != "MIME" || len(path) > 0 {
			item := "BODY.PEEK[" + strings.Trim(numbers+"."+name, ".") + "]"
			list = append(list, query{item, string(section)})
		}
	}
	for i, more := 1, root.FindPart(path) != nil; more; i++ {
		below := append(slices.Clone(path), i)
		list, more = append(list, sectionQueries(message, root, below)...), root.FindPart(below) != nil
	}
	return list
}

// askDovecot returns Dovecot's result for the last message in the mailbox, normalized so that a list contains
// only quoted strings and a single string is unquoted.
func (q query) askDovecot(session *client.IMAP) (string, error) {
	if strings.HasPrefix(q.item, "SENTON") {
		answer, err := session.Do("SEARCH * %s", q.item)
		if strings.Contains(answer, "* SEARCH ") {
			answer = searchHit
		}
		return answer, err
	}
	answer, err := session.Do("FETCH * (%s)", q.item)
	_, value, _ := strings.Cut(answer, " FETCH (")
	if strings.Contains(q.item, "]") {
		_, value, _ = strings.Cut(value, "]")
	}
	_, value, _ = strings.Cut(strings.TrimSuffix(value, ")\r\n"), " ")
	switch {
	case value == "NIL":
		value = ""
	case strings.HasPrefix(value, `"`):
		value = strings.NewReplacer(`\"`, `"`, `\\`, `\`).Replace(value[1 : len(value)-1])
	case strings.HasPrefix(value, "("):
		value = quoteLiterals(value)
	default:
		_, value, _ = strings.Cut(value, "}\r\n")
	}
	return value, err
}

var literalPattern = regexp.MustCompile(`\{(\d+)\}\r\n`)

// quoteLiterals replaces the literals in a list with quoted strings, which are equivalent for a client.
func quoteLiterals(list string) string {
	at := literalPattern.FindStringSubmatchIndex(list)
	if at == nil {
		return list
	}
	size, _ := strconv.Atoi(list[at[2]:at[3]]) // the pattern matches only digits
	text := strings.NewReplacer(`"`, `\"`, `\`, `\\`).Replace(list[at[1] : at[1]+size])
	return list[:at[0]] + `"` + text + `"` + quoteLiterals(list[at[1]+size:])
}
